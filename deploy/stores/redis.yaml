# Redis under systemd, one server per partition. It listens on /run/redis-TOPIC-INDEX/redis.sock.
#
#   naradctl-plane store test exec:/etc/naradctl-plane/stores/redis.yaml --dir /var/lib/redis/test \
#     --write 'redis-cli -e -s /run/redis-{topic}-{index}/redis.sock set {key} 1' \
#     --read 'redis-cli -e -s /run/redis-{topic}-{index}/redis.sock get {key} | grep -qx 1'

version: redis-server --version

create: chown redis:redis "{directory}"

# A transient unit disappears after a reboot or a crash, so only the agent starts the server. The append-only file
# holds all data, and without save points no dump delays the stop. Loading may exceed systemd's default of 90 s.
start: |
  systemctl is-active --quiet redis-{topic}-{index} || systemd-run --quiet --collect --unit redis-{topic}-{index} \
    --service-type notify --uid redis --gid redis --property RuntimeDirectory=redis-{topic}-{index} \
    --property TimeoutSec=infinity \
    redis-server --dir "{directory}" --appendonly yes --appendfsync always --save "" \
    --port 0 --unixsocket /run/redis-{topic}-{index}/redis.sock --supervised systemd --daemonize no ||
    { journalctl --unit redis-{topic}-{index} --lines 10 --output cat; exit 1; }

# Exit status 5 means that the unit no longer exists.
stop: systemctl stop --job-mode=ignore-requirements redis-{topic}-{index} || [ $? = 5 ]

health: redis-cli -e -s /run/redis-{topic}-{index}/redis.sock ping

# Suspend rewrites of the append-only file while a move copies it.
hold: redis-cli -e -s /run/redis-{topic}-{index}/redis.sock config set auto-aof-rewrite-percentage 0
release: redis-cli -e -s /run/redis-{topic}-{index}/redis.sock config set auto-aof-rewrite-percentage 100

offer: |
  [ -z "$down" ] || { redis-server --version | sed -E 's/.* v=([0-9]+\.[0-9]+).*/version \1/'; exit; }
  info=$(redis-cli -e -s /run/redis-{topic}-{index}/redis.sock info)
  case $info in *aof_enabled:0*) echo "Redis keeps no data on disk: run CONFIG SET appendonly yes"; exit 1; esac
  printf '%s\n' "$info" | sed -En 's/^redis_version:([0-9]+\.[0-9]+).*/version \1/p; s/^used_memory:([0-9]+).*/memory \1/p'

# An older minor version may be unable to read the files.
preflight: |
  fail() { echo "$*"; exit 1; }
  installed=$(redis-server --version | sed -E 's/.* v=([0-9]+\.[0-9]+).*/\1/')
  available=$(awk '/^MemAvailable:/ { print $2 }' /proc/meminfo)
  printf '%s\n' "$offer" | while read -r key value; do
    case $key in
    version) printf '%s\n' "$value" "$installed" | sort -CV || fail "upgrade Redis from $installed to $value" ;;
    memory) [ "$value" -le $((available * 1024)) ] || fail "Redis needs $value bytes of memory, $available KiB are free" ;;
    esac
  done

check: redis-check-aof "{directory}"/appendonlydir/*.manifest

files:
  sealed: ["*.base.rdb", "*.base.aof"]
  appended: ["*.incr.aof"]
  omitted: ["temp-[0-9]*.rdb", "temp-rewriteaof-*.aof"]
