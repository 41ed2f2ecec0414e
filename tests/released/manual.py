"""The commands of the last release's README and manual, which `manual/` has, against the programs of this checkout."""

import functools
import itertools
import re
import shlex
import shutil
import signal
import subprocess
import tempfile
import tomllib
from pathlib import Path

from build import directory_of
from common import HERE, PATIENCE, Processes, Redis, as_originals, expect, is_free, reserved, wait_for
from kv import same

PAGES = HERE / "manual"
# The names of services in the manual. The program `ledger` stands for them.
SERVICES = ("orders", "counter")
# The project's programs by their names in the manual. `texts` is a shell function.
PROGRAMS = {name: name for name in ("quorate", "quorate-kv", "quorate-etcd", "bank", "disk-partitions")} | {"texts": "disk-partitions"}
# The words that replace placeholders and variables. Any other variable becomes 1.
VALUES = {
    "...": [], "$@": [], "ID": ["1"], "GROUP": ["1"], "FROM": ["1"], "TO": ["2"], "NODE": ["127.0.0.1:1"], "HOST:PORT": ["127.0.0.1:1"],
    "8d1c...": ["8d1c" * 8], "$before": ["2027-01-02T08:58:00Z"], "$pair": ["1", "2"], "$peers": ["1=127.0.0.1:1"],
    "$name": ["1767225600000+0/0123456789abcdef@account/7"],
}
# A command of the program that the reader writes in "Getting started", which is no service.
OF_READER = ["counter", "1"]
# `quorate-etcd restore --help` ignores the other words. So the member's flags are checked without these words, which `etcd.py` runs.
ETCD_RESTORE = r"^(snapshot )?restore( \S+)?( --until \S+)?( --bump-revision \S+ --mark-compacted)?"
PORTS = (6401, 6402, 6403)


def blocks_of(page, *languages):
    blocks = re.findall(r"^```(\w+).*\n((?:.*\n)*?)```$", page.read_text(), re.MULTILINE)
    return [text for language, text in blocks if language in languages]


def simple_commands(script):
    """The words of each simple command, without the keywords and the assignments before it, and without redirections."""
    for line in script.replace("\\\n", " ").replace("ExecStart=", "").splitlines():
        lexer = shlex.shlex(re.sub(r"\d>&\d", "", line), posix=True, punctuation_chars=True)
        lexer.whitespace_split = True
        for is_operator, words in itertools.groupby(lexer, lambda word: set(word) <= set("();|&")):
            words = itertools.dropwhile(lambda word: word in ("do", "{") or re.match(r"\w+=", word), words)
            words = list(itertools.takewhile(lambda word: word[:1] not in ("<", ">"), words))
            if words and not is_operator:
                yield words


def commands_of(page):
    """The commands of a page. The keys of the tutorial's configuration file become flags of `serve`."""
    script = "".join(blocks_of(page, "sh", "ini"))
    for file in re.findall(r"\.toml <<END\n(.*?)^END", script, re.MULTILINE | re.DOTALL):
        for key, value in tomllib.loads(file).items():
            yield ["counter", "serve", f"--{key}", *([] if value is True else [",".join(value) if isinstance(value, list) else value])]
    commands = list(simple_commands(script))
    # The tutorials' function `start` passes on the words after the ID.
    values = {**VALUES, "${@:2}": sorted({word for words in commands if words[0] == "start" for word in words[2:]})}
    for program, *words in commands:
        yield [Path(program).name, *(each for word in words for each in values.get(word, [re.sub(r"\$\w+", "1", word)]))]


def parse(program, *words):
    """With `--help`, a program parses the words before it, and does nothing else. The second `--help` ends a command whose last flag
    has taken the first as its value."""
    return subprocess.run([program, *words, "--help", "--help"], stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=PATIENCE)


@functools.cache
def rejects_unknown_flags(program, *subcommand):
    return parse(program, *subcommand, "--no-such-flag").returncode != 0


def check_program(program, words):
    line = shlex.join(word for word in words if word != "--help")
    words = shlex.split(re.sub(ETCD_RESTORE, "", line) if program.name == "quorate-etcd" else line)
    parsed = parse(program, *words)
    # Prose names a flag without its value.
    if parsed.returncode != 0 and words and words[-1].startswith("--"):
        parsed = parse(program, *words, "1")
    if parsed.returncode != 0:
        raise RuntimeError(parsed.stderr.strip())
    if not rejects_unknown_flags(program, *(word for word in words[:1] if word.isalpha())):
        raise RuntimeError("it accepts any flag before --help, so this check cannot fail")


def check_cargo(build, words):
    """The workspace has the packages, paths, examples and features that a command of Cargo names."""

    def values(flag):
        return [value for name, value in itertools.pairwise(words) if name == flag]

    packages = build.packages.values()
    known = {
        "-p": build.packages,
        "--path": [str(directory_of(package).relative_to(build.root)) for package in packages],
        "--example": [target["name"] for package in packages for target in package["targets"] if target["kind"] == ["example"]],
        "--features": build.packages["quorate"]["features"],
    }
    named = {
        "-p": values("-p"),
        "--path": [path.removeprefix("../quorate").lstrip("/") or "." for path in values("--path")],
        "--example": values("--example"),
        # The features of `cargo add` are those of other crates.
        "--features": [] if words[0] == "add" else [feature for value in values("--features") for feature in value.split(",")],
    }
    for flag, names in named.items():
        expect(f"the unknown values of {flag}", [], [name for name in names if name not in known[flag]])


def check_commands(build):
    """Every subcommand, flag and value is still accepted. No command runs, because the manual's addresses and paths are not ours."""
    programs = {name: build.shipped(program) for name, program in PROGRAMS.items()} | dict.fromkeys(SERVICES, build.program("ledger"))
    problems, checked = [], set()
    for page in sorted(PAGES.glob("*.md")):
        for name, *words in commands_of(page):
            if (name, *words) in checked or [name, *words] == OF_READER or name not in (*programs, "cargo"):
                continue
            checked.add((name, *words))
            try:
                if name == "cargo":
                    check_cargo(build, words)
                else:
                    check_program(programs[name], words)
            except RuntimeError as error:
                problems.append(f"{page.name}: {shlex.join([name, *words])}\n{error}")
        for package, feature in re.findall(r'"(quorate[\w-]*)/([\w-]+)"', "".join(blocks_of(page, "toml"))):
            if feature not in build.packages[package]["features"]:
                problems.append(f"{page.name}: {package} has no feature {feature}")
    if problems:
        raise RuntimeError("\n".join(problems))
    expect("the programs without a command", [], sorted(set(programs) - {name for name, *_ in checked}))


def first_command(build, data=None, answers=()):
    """Runs the README's first block, on a new directory or on the `data` of a release, which gives these answers before."""
    (_, _, *selection), *clients = simple_commands(blocks_of(PAGES / "readme.md", "sh")[0])
    expect("the program of the first command", ["--release", "-p", "quorate-kv"], selection)
    with tempfile.TemporaryDirectory(prefix="released-") as directory, reserved([f"127.0.0.1:{PORTS[0]}"]), Processes() as processes:
        if data:
            as_originals(data)
            Path(directory, "kv-data").symlink_to(data)
        expect("the README's ports that another program uses", [], [port for port in PORTS if not is_free(port)])
        store = processes.start(build.shipped("quorate-kv"), cwd=directory)
        wait_for("the ports", lambda: expect("whether the store has printed them", True, str(PORTS[-1]) in processes.words_of(store)))
        expect("the exit code of the store", None, store.poll())
        for connection in map(Redis, PORTS):
            for words, expected in answers:
                same(words, expected, connection.patiently(*words))
            connection.patiently("DBSIZE")
        # The data of the releases has the same greeting.
        connection.patiently("DEL", "greeting")
        expect("the output of redis-cli", ["OK", "hello"], [redis_cli(words) for words in clients])
        expect("the exit code after Ctrl-C", 0, processes.stop(store, signal.SIGINT))


def redis_cli(words):
    """The output of a line of the README. Where `redis-cli` is not installed, our own client sends the command."""
    if shutil.which(words[0]):
        return subprocess.run(words, capture_output=True, text=True, timeout=PATIENCE).stdout.strip()
    return Redis(int(words[2])).ask(*words[3:])
