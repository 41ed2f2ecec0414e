# The settings of the file that k3s and RKE2 write for etcd.
name: server-1-5f3a9c01
data-dir: {dir}/data
listen-client-urls: https://127.0.0.1:{client},https://127.0.0.2:{client}
listen-client-http-urls: https://127.0.0.1:{http}
listen-metrics-urls: http://127.0.0.1:{metrics}
listen-peer-urls: https://127.0.0.1:{peer},https://127.0.0.2:{peer}
advertise-client-urls: https://127.0.0.2:{client}
initial-advertise-peer-urls: https://127.0.0.2:{peer}
initial-cluster: server-1-5f3a9c01=https://127.0.0.2:{peer}
initial-cluster-state: new
client-transport-security:
  cert-file: {dir}/server.crt
  key-file: {dir}/server.key
  trusted-ca-file: {dir}/ca.crt
  client-cert-auth: true
peer-transport-security:
  cert-file: {dir}/server.crt
  key-file: {dir}/server.key
  trusted-ca-file: {dir}/ca.crt
  client-cert-auth: true
socket-options:
  reuse-address: true
  reuse-port: true
heartbeat-interval: 500
election-timeout: 5000
snapshot-count: 10000
experimental-initial-corrupt-check: true
experimental-watch-progress-notify-interval: 5000000000
logger: zap
log-outputs:
- stderr
