# The single redis-server unit of Debian and Ubuntu, configured in /etc/redis/redis.conf. Use it to adopt an existing
# Redis (docs/stores.md):
#
#   naradctl-plane store adopt redis-main --store redis-server --node node-1 --dir /var/lib/redis
#
# The destination needs the same package and settings, with the unit stopped: systemctl disable --now redis-server

version: redis-server --version

# A server that expects other file names would start empty.
needs:
  - grep -E '^(appendonly|appenddirname|appendfilename|dbfilename) ' /etc/redis/redis.conf | sort

# A drop-in under /run points the unit at the directory. It disappears on reboot, so only the agent starts a moved
# copy. Loading may exceed systemd's default of 90 s. A failed unit is stopped, or systemd would keep restarting it.
start: |
  dropin=/run/systemd/system/redis-server.service.d/naradctl-plane.conf
  pid=$(systemctl show --property MainPID --value redis-server)
  if [ "$pid" != 0 ]; then
    [ "/proc/$pid/cwd" -ef "{directory}" ] || { echo "another Redis runs here: choose another node, or if it is unused: systemctl disable --now redis-server"; exit 1; }
    exec systemctl start redis-server
  fi
  # Redis rejects a configuration whose dir is fenced, even if --dir overrides it. Use a copy without that line then.
  conf=/etc/redis/redis.conf
  if [ -f "$(tr -d "\r\"'" <$conf | sed -n 's|/*$||; s/^dir  *//p' | tail -n 1)" ]; then
    install -m 640 -g redis /dev/null /run/naradctl-plane-redis.conf
    grep -v '^dir ' $conf >/run/naradctl-plane-redis.conf
    conf=/run/naradctl-plane-redis.conf
  fi
  mkdir -p "${dropin%/*}"
  printf '%s\n' '[Service]' 'TimeoutSec=infinity' "ReadWritePaths=\"{directory}\"" 'ExecStart=' \
    "ExecStart=/usr/bin/redis-server $conf --supervised systemd --daemonize no --dir \"{directory}\"" >"$dropin"
  systemctl daemon-reload
  systemctl reset-failed redis-server 2>/dev/null || true
  systemctl start redis-server || {
    systemctl stop --job-mode=ignore-requirements redis-server
    journalctl --identifier redis-server --lines 6 --output cat
    tail -n 3 /var/log/redis/redis-server.log
    exit 1
  }

# Stop the unit only if it serves this directory. A Redis with save points writes its dump now.
stop: |
  pid=$(systemctl show --property MainPID --value redis-server)
  [ ! "/proc/$pid/cwd" -ef "{directory}" ] || systemctl stop --job-mode=ignore-requirements redis-server

# Runtime settings take precedence over redis.conf if the server answers on loopback. If it requires a password, set
# REDISCLI_AUTH in the agent's environment.
offer: |
  fail() { echo "$*"; exit 1; }
  saved() { tr -d "\r\"'" </etc/redis/redis.conf | awk -v key="$1" -v value="$2" '$1 == key { value = $2 } END { print value }'; }
  cli() { timeout 5 redis-cli -e -p "$(saved port 6379)" "$@" 2>/dev/null; }
  current() { if reply=$(cli config get "$1"); then echo "$reply" | sed -n 2p; else saved "$@"; fi; }
  [ "$(current appendonly no)" = yes ] || [ -n "$(current save 3600)" ] ||
    fail "Redis keeps no data on disk, so a stop would lose it: enable appendonly or save points"
  [ "$(current appendonly no)" = "$(saved appendonly no)" ] || fail "appendonly differs from redis.conf: run CONFIG REWRITE"
  redis-server --version | sed -E 's/.* v=([0-9]+\.[0-9]+).*/version \1/'
  echo "databases $(current databases 16)"
  cli info memory | sed -En 's/^used_memory:([0-9]+).*/memory \1/p'

preflight: |
  fail() { echo "$*"; exit 1; }
  saved() { tr -d "\r\"'" </etc/redis/redis.conf | awk -v key="$1" -v value="$2" '$1 == key { value = $2 } END { print value }'; }
  ! systemctl is-active --quiet redis-server || fail "another Redis runs here: choose another node, or if it is unused: systemctl disable --now redis-server"
  port=$(saved port 6379)
  ! grep -qsE ":$(printf %04X "$port") 0+:0000 0A" /proc/net/tcp /proc/net/tcp6 || fail "port $port is in use"
  for address in $(tr -d "\r\"'" </etc/redis/redis.conf | sed -n 's/^bind  *//p' | tail -n 1 | tr ' ' '\n' | grep -x '[0-9.]*'); do
    case $address in 0.0.0.0 | 127.*) continue ;; esac
    grep -FwA 1 -- "-- $address" /proc/net/fib_trie | grep -q 'host LOCAL' ||
      fail "this host lacks the address $address: change bind in /etc/redis/redis.conf"
  done
  installed=$(redis-server --version | sed -E 's/.* v=([0-9]+\.[0-9]+).*/\1/')
  available=$(awk '/^MemAvailable:/ { print $2 }' /proc/meminfo)
  printf '%s\n' "$offer" | while read -r key value; do
    case $key in
    version) printf '%s\n' "$value" "$installed" | sort -CV || fail "upgrade Redis from $installed to $value" ;;
    databases) [ "$value" -le "$(saved databases 16)" ] || fail "set databases $value in redis.conf, as on the source" ;;
    memory) [ "$value" -le $((available * 1024)) ] || fail "Redis needs $value bytes of memory, $available KiB are free" ;;
    esac
  done

check: |
  fail() { echo "$*"; exit 1; }
  ! systemctl is-active --quiet redis-server || fail "another Redis runs here: choose another node, or if it is unused: systemctl disable --now redis-server"
  [ -n "$(find "{directory}" -type f)" ] || fail "the directory has no files, so Redis would start empty"
  [ ! -d "{directory}/appendonlydir" ] || redis-check-aof "{directory}"/appendonlydir/*.manifest
  ! grep -q '^appendonly yes' /etc/redis/redis.conf || [ -n "$(find "{directory}" -name '*.aof')" ] ||
    fail "there is no append-only file, so Redis would start empty: redis.conf has appendonly yes"
  [ ! -e "{directory}/dump.rdb" ] || redis-check-rdb "{directory}/dump.rdb"

# Nothing is omitted, because redis.conf can give the data any name.
files:
  sealed: ["*.base.rdb", "*.base.aof"]
  appended: ["*.incr.aof"]
