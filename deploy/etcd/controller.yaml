# A controller that keeps its log in an existing etcd cluster. Use the same file on all controllers, changing only
# listen. See docs/etcd.md for the requirements on etcd.
controller:
  listen: 10.0.0.1:7400
  data_dir: /var/lib/naradctl-plane/controller
  backend: etcd
  etcd:
    endpoints: [https://10.0.1.1:2379, https://10.0.1.2:2379, https://10.0.1.3:2379]
    prefix: /naradctl-plane/production
    ca: /etc/naradctl-plane/etcd-ca.pem
    user: naradctl-plane
    password_file: /etc/naradctl-plane/etcd-password
tls:
  cert: /etc/naradctl-plane/tls/cert.pem
  key: /etc/naradctl-plane/tls/key.pem
  ca: /etc/naradctl-plane/tls/ca.pem
