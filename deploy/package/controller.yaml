# Controller configuration. All keys: /usr/share/doc/naradctl-plane/naradctl-plane.yaml
controller:
  listen: 127.0.0.1:7400
  # The initial members, identical on each. Omit for a single controller:
  # peers: [ctl-1=10.0.0.1:7400, ctl-2=10.0.0.2:7400, ctl-3=10.0.0.3:7400]
  # name: ctl-1
# tls:
#   cert: /etc/naradctl-plane/tls/host.crt
#   key: /etc/naradctl-plane/tls/host.key
#   ca: /etc/naradctl-plane/tls/ca.crt
