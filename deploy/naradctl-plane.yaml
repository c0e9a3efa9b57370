# Configuration of naradctl-plane: every key with its default.
#
# A value comes from the first of: command line flag, environment variable, this file, default. The variable
# of controller.lease_ttl is NARADPLANE_CONTROLLER_LEASE_TTL, its flag is --lease-ttl; lists are separated by
# commas there. Limits that change while the cluster runs are not here: naradctl-plane cluster settings.

# Host names of reverse proxies. They are accepted as the Host of plain HTTP requests on loopback,
# and as the Origin of browser requests.
allowed_hosts: []
# Permit a listen address that other hosts can reach although tls is not set: only on a network
# that you trust.
insecure: false
# Mutual TLS between all parts, with one private authority. All three files, on all of them, or
# none. Whoever has a certificate of that authority may do everything.
tls:
  # Certificate in PEM, for serving and for dialling; it names the advertised host. Read again when
  # it changes.
  cert: ""
  # The certificate's key in PEM. Read again when it changes.
  key: ""
  # Certificates of the authority in PEM, or of several while one takes the place of another. Read
  # at start.
  ca: ""
  # Also speak plain HTTP with who does not speak TLS: while a running cluster is being secured, one
  # daemon after the other.
  optional: false
# Logs go to standard error.
log:
  # debug, info, warn or error. Debug logs each message; it is for one host and some minutes.
  level: info
  # json or console.
  format: json
# Metrics are on /metrics of each daemon; these keys push them, and traces, elsewhere too.
telemetry:
  # URL of an OTLP collector, such as http://127.0.0.1:4318. Empty: OpenTelemetry's OTEL_ variables
  # say whether and where something is pushed.
  otlp_endpoint: ""
  # How otlp_endpoint is spoken to: http/protobuf or grpc.
  otlp_protocol: http/protobuf
  # host:port that serves /metrics alone, without TLS and credentials. Empty: it is on the daemon's
  # own port only.
  metrics_listen: ""
  # How often metrics are pushed.
  interval: 15s
  # Also push traces to otlp_endpoint.
  traces: false
# For finding out what a daemon does with its time and memory.
debug:
  # host:port on loopback that serves profiles under /debug/pprof/, without credentials. Empty
  # serves none.
  listen: ""
# Used by naradctl-plane controller.
controller:
  # The controller's name, unique in the cluster, for ever. Empty: the short host name.
  name: ""
  # host:port to listen on. A port of 0 takes a free one.
  listen: 127.0.0.1:7400
  # host:port that others dial. Empty: the listen address, which must then name one address.
  advertise: ""
  # Directory of the log and the state. Never shared, never copied to another controller.
  data_dir: naradplane-data/controller
  # The first controllers of a new cluster, as name=host:port, this one included, alike on all of
  # them. Empty: a cluster of one. Ignored once the cluster exists.
  peers: []
  # host:port of controllers of an existing cluster that this one is to join. Not together with
  # peers.
  join: []
  # What keeps the log of commands: raft, which is the controllers themselves, or etcd, a cluster
  # that is there already. Alike on all controllers, and for ever: a backup moves a control plane
  # from one to the other.
  backend: raft
  # Used with backend etcd.
  etcd:
    # URLs of its members, such as https://10.0.0.1:2379: all of them, so that one may be away.
    endpoints: []
    # What all keys begin with. Each control plane in one etcd has a prefix of its own.
    prefix: /naradctl-plane
    # Certificates in PEM of the authority that signed etcd's. Empty: those that the host trusts. Read
    # at start.
    ca: ""
    # Certificate in PEM to show to etcd, if it asks for one. Read again when it changes.
    cert: ""
    # The certificate's key in PEM. Read again when it changes.
    key: ""
    # User of an etcd with authentication. It must be allowed to read and write the prefix.
    user: ""
    # File with the user's password. Read at start.
    password_file: ""
  # How long a node may acknowledge writes to a partition that is being moved away without hearing
  # from the leader. Longer rides out longer stalls and delays a forced promotion.
  lease_ttl: 10s
  # Silence after which a node is declared dead. More than twice lease_ttl, so that it has stopped
  # acknowledging by then.
  dead_after: 30s
  # The consensus clock's tick.
  tick: 100ms
  # Ticks without a leader before an election. Fewer fail over faster and elect needlessly on slow
  # disks. At least 5 times heartbeat_ticks. With backend etcd another controller leads after three
  # times that, in whole seconds.
  election_ticks: 10
  # Ticks between the leader's heartbeats.
  heartbeat_ticks: 1
  # How often the leader plans without a reason to. It plans at once when something changes.
  plan_interval: 5s
# Used by naradctl-plane agent.
agent:
  # The node's name, unique in the cluster, for ever. Empty: the short host name.
  node_id: ""
  # host:port to listen on. A port of 0 takes a free one.
  listen: 127.0.0.1:7500
  # host:port that others dial. Empty: the listen address, which must then name one address.
  advertise: ""
  # Directory of the partitions and the agent's own records. Never shared, never copied to another
  # node.
  data_dir: naradplane-data/agent
  # host:port of the controllers, in any order.
  controllers: ['127.0.0.1:7400']
  # Use the controllers that the cluster names as well, so that all of the list may be replaced one
  # by one. Off where a node reaches controllers only by the listed addresses, such as a proxy's.
  follow_controllers: true
  # Failure zone, such as a rack. Partitions of a topic are spread over zones. May be empty.
  zone: ""
  # How much the node should hold beside the others, 1 to 1000. A node of weight 3 gets three times
  # the partitions of a node of weight 1.
  capacity_weight: 1
  # Stores beside the log, as name=address. The address is that of a driver on this host, unix:/path
  # of a socket or host:port on loopback, or exec:/path of a file with commands. Partitions of a
  # topic are kept by agents that have its store under the same name.
  stores: []
  # Absolute path of the directory in which each of the stores has one for its partitions. Services
  # that run as other users must get there. Empty: stores in data_dir.
  stores_dir: ""
  # Name of the controller on the same host, which a decommission then removes too. May be empty.
  voter: ""
  # How often the node reports to the leader. At most a third of the controllers' lease_ttl.
  heartbeat_interval: 2s
  # How long a record without a key waits for a frozen partition before it goes to another one of
  # its topic. One with a key waits for up to 30s, so that it keeps its order.
  reroute_after: 20ms
  # Size at which a log segment is sealed. A move re-reads sealed segments before the freeze, the
  # active one as it grows.
  segment_bytes: 64MiB
  # How much may wait in the ingress queue before produce is refused as overload. Its records are on
  # disk.
  ingress_bytes: 1GiB
  # How long nobody may use a consumer group before it is forgotten; it would begin at the oldest
  # record then. Only time counts in which its partition was served. Alike on all agents, since
  # groups move with their partitions. 0 keeps them for ever.
  expire_groups_after: 720h
  # Free disk space below which produce is refused, so that partitions can still append. 0 never
  # refuses.
  min_disk_free: 256MiB
