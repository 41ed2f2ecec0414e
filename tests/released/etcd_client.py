"""A minimal client of etcd's gRPC API, without dependencies. A request is a dict from protobuf's field numbers to values."""

import socket

from common import PATIENCE

DATA, HEADERS, RST_STREAM, SETTINGS, GOAWAY, WINDOW_UPDATE = 0, 1, 3, 4, 7, 8  # frames of HTTP/2
END_STREAM, ACK, END_HEADERS = 1, 1, 4  # their flags
WINDOW = (1 << 30).to_bytes(4, "big")


def varint(number):
    return bytes([number]) if number < 0x80 else bytes([number & 0x7F | 0x80]) + varint(number >> 7)


def encode(message):
    encoded = b""
    for field, value in message.items():
        if isinstance(value, int):
            encoded += varint(field << 3) + varint(value)
        else:
            value = encode(value) if isinstance(value, dict) else value.encode() if isinstance(value, str) else value
            encoded += varint(field << 3 | 2) + varint(len(value)) + value
    return encoded


class Message:
    """A decoded message. etcd's messages have only varints and fields with a length."""

    def __init__(self, encoded):
        self.fields, rest = [], iter(encoded)

        def number(byte):
            return byte if byte < 0x80 else byte & 0x7F | number(next(rest)) << 7

        for byte in rest:
            tag, value = number(byte), number(next(rest))
            self.fields.append((tag >> 3, bytes(next(rest) for _ in range(value)) if tag & 7 == 2 else value))

    def all(self, field):
        return [value for number, value in self.fields if number == field]

    def number(self, field):
        return sum(self.all(field))

    def texts(self, field):
        return [value.decode() for value in self.all(field)]

    def text(self, field):
        return "".join(self.texts(field))

    def messages(self, field):
        return [Message(value) for value in self.all(field)]


def frame(kind, flags, stream, payload=b""):
    return len(payload).to_bytes(3, "big") + bytes([kind, flags]) + stream.to_bytes(4, "big") + payload


def stream(port, method, request, token=None):
    """Sends one request on a new connection. Returns the response messages, of which a failed call has none."""
    headers = {":method": "POST", ":scheme": "http", ":path": f"/etcdserverpb.{method}", ":authority": "localhost",
               "content-type": "application/grpc", "te": "trailers", **({"token": token} if token else {})}

    def literal(text):
        return (bytes([len(text)]) if len(text) < 127 else b"\x7f" + varint(len(text) - 127)) + text.encode()

    body, received = encode(request), b""
    with socket.create_connection(("127.0.0.1", port), timeout=PATIENCE) as connection, connection.makefile("rb") as reader:
        connection.sendall(
            b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + frame(SETTINGS, 0, 0, b"\x00\x04" + WINDOW) + frame(WINDOW_UPDATE, 0, 0, WINDOW)
            + frame(HEADERS, END_HEADERS, 1, b"".join(b"\x00" + literal(name) + literal(value) for name, value in headers.items()))
            + frame(DATA, END_STREAM, 1, b"\x00" + len(body).to_bytes(4, "big") + body))
        while True:
            head = reader.read(9)
            if len(head) < 9 or head[3] in (RST_STREAM, GOAWAY):
                raise ConnectionError(f"the connection has ended during {method}")
            kind, flags, payload = head[3], head[4], reader.read(int.from_bytes(head[:3], "big"))
            if kind == SETTINGS and not flags & ACK:
                connection.sendall(frame(SETTINGS, ACK, 0))
            if kind == DATA:
                received += payload
            if kind in (DATA, HEADERS) and flags & END_STREAM:
                break
    messages = []
    while received:
        end = 5 + int.from_bytes(received[1:5], "big")
        messages.append(Message(received[5:end]))
        received = received[end:]
    return messages


def call(port, method, request, token=None):
    """The response of a unary call that must succeed."""
    responses = stream(port, method, request, token)
    if not responses:
        raise RuntimeError(f"{method} {request} has failed")
    return responses[0]
