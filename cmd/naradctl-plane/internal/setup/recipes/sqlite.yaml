# An application that keeps SQLite databases in one directory and runs as a systemd unit (docs/sqlite.md). The topic
# has the unit's name:
#
#   naradctl-plane store adopt app --store sqlite --node node-1 --dir /var/lib/app --keep-path --balance off

# SQLite's file format is the same in all versions and on all architectures.
version: echo 3

# A failed unit is stopped, so that it stays down.
start: |
  systemctl reset-failed {topic}.service 2>/dev/null || true
  systemctl start {topic}.service || {
    systemctl stop --job-mode=ignore-requirements {topic}.service
    journalctl --unit {topic}.service --lines 10 --output cat
    exit 1
  }

stop: systemctl stop --job-mode=ignore-requirements {topic}.service

# Replace this with a request that reads from the database, such as: curl -fsS localhost:8080/health
health: systemctl is-active {topic}.service

# Prints the path, which the application's configuration names, and the ports in use.
offer: |
  fail() { echo "$*"; exit 1; }
  [ "$(systemctl show --property UnitFileState --value {topic}.service)" != enabled ] ||
    fail "the unit is enabled: systemctl disable {topic}.service"
  for trigger in $(systemctl show --property TriggeredBy --value {topic}.service); do
    ! systemctl is-active --quiet "$trigger" || fail "$trigger could start the application: systemctl disable --now $trigger"
  done
  echo "path {directory}"
  ss -Hltnp | sed -En 's/^[^ ]+ +[0-9]+ +[0-9]+ +[^ ]+:([0-9]+) .*pid=([0-9]+).*/\1 \2/p' | while read -r port pid; do
    ! grep -qs '/{topic}\.service$' "/proc/$pid/cgroup" || echo "port $port"
  done

preflight: |
  fail() { echo "$*"; exit 1; }
  [ "$(systemctl show --property LoadState --value {topic}.service)" = loaded ] ||
    fail "{topic}.service is missing: install the application, without starting it"
  ! systemctl is-active --quiet {topic}.service &&
    [ "$(systemctl show --property UnitFileState --value {topic}.service)" != enabled ] ||
    fail "the application runs here, or would at boot: choose another node, or if it is unused: systemctl disable --now {topic}.service"
  for trigger in $(systemctl show --property TriggeredBy --value {topic}.service); do
    ! systemctl is-active --quiet "$trigger" || fail "$trigger could start the application: systemctl disable --now $trigger"
  done
  printf '%s\n' "$offer" | while read -r key value; do
    case $key in
    path) [ "$value" = "{directory}" ] || fail "the application would not find its data: move with --dir $value" ;;
    port) [ -z "$(ss -Hltn "sport = :$value")" ] || fail "port $value is in use by another server: choose another node or port" ;;
    esac
  done
