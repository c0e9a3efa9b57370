# Agent configuration. All keys: /usr/share/doc/naradctl-plane/naradctl-plane.yaml
agent:
  listen: 127.0.0.1:7500
  controllers: [127.0.0.1:7400]
# tls:
#   cert: /etc/naradctl-plane/tls/host.crt
#   key: /etc/naradctl-plane/tls/host.key
#   ca: /etc/naradctl-plane/tls/ca.crt
