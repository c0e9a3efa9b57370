# A Docker or Podman container whose data is in one volume or bind mount (docs/containers.md). The topic has the
# container's name, and every host has a stopped container of that name:
#
#   naradctl-plane store adopt app --store container --node node-1 --dir /srv/app --keep-path --balance off
#
# An application of several containers moves as a Compose project instead (docs/compose.md).
#
# For Podman, change the default of CONTAINER_CLI below to "podman --url unix:/run/podman/podman.sock". The commands
# talk to the engine's socket, so that containers do not run in the agent's sandbox.

# A container's user IDs mean nothing on the host.
numeric_owners: true

# The image is compared before each move, so the store itself has a single version.
version: echo 1

start: |
  fail() { echo "$*"; exit 1; }
  show() { ${CONTAINER_CLI:-docker} container inspect --format "$1" {topic}; }
  mounts=$(show '{{range .Mounts}}{{println .Source}}{{end}}')
  printf '%s\n' "$mounts" | grep -qxF "{directory}" || fail "container {topic} does not mount {directory}"
  case $(show '{{.State.Status}}') in
  running) watched=yes ;;
  created | configured) # Podman 4.3 resets a volume's owner and mode when it first prepares a container
    owner=$(stat -c %u:%g "{directory}") mode=$(stat -c %04a "{directory}") files=$(ls -A "{directory}" | head -n 1)
    restore() { [ -z "$files" ] || [ "$(stat -c %u:%g:%04a "{directory}")" = "$owner:$mode" ] ||
      { chown "$owner" "{directory}"; chmod "0$mode" "{directory}"; }; }
    if ${CONTAINER_CLI:-docker} container init {topic} >/dev/null 2>&1; then restore; fi
    ${CONTAINER_CLI:-docker} start {topic}
    [ -z "$(show '{{range .Mounts}}{{if eq .Source "{directory}"}}{{.Name}}{{end}}{{end}}')" ] || restore ;;
  *) ${CONTAINER_CLI:-docker} start {topic} ;;
  esac
  while :; do
    state=$(show '{{json .State}}')
    case $state in
    *'"Running":false'* | *'"Restarting":true'* | *'"Status":"unhealthy"'*)
      ${CONTAINER_CLI:-docker} logs --tail 10 {topic}
      fail "container {topic} has exited or is unhealthy; its exit code is $(show '{{.State.ExitCode}}')" ;;
    *'"Status":"starting"'*) sleep 0.1 ;;
    *'"Status":"healthy"'*) break ;;
    *) [ -z "$watched" ] || break; watched=yes; sleep 0.5 ;; # without a health check, it may exit immediately
    esac
  done

# The container gets its own stop timeout, and at least 10 s. Exit code 137 means that it was then killed.
stop: |
  show() { ${CONTAINER_CLI:-docker} container inspect --format "$1" {topic}; }
  running=$(show '{{.State.Running}}')
  grace=$(show '{{json .Config}}' | sed -En 's/.*"StopTimeout":([0-9]+).*/\1/p')
  [ "${grace:-0}" -gt 10 ] || grace=10
  ${CONTAINER_CLI:-docker} stop -t "$grace" {topic}
  [ "$running $(show '{{.State.ExitCode}}')" != "true 137" ] ||
    echo "warning: container {topic} was killed after $grace s, with the loss of any data that was only in memory"

health: |
  state=$(${CONTAINER_CLI:-docker} container inspect --format '{{json .State}}' {topic})
  case $state in
  *'"Running":false'* | *'"Restarting":true'* | *'"Paused":true'*) echo "container {topic} is not running"; exit 1 ;;
  *'"Status":"unhealthy"'*) echo "container {topic} fails its health check"; exit 1 ;;
  esac

# Prints the image's layers, where the data is mounted, the container's settings, and the ports in use on the host's
# network. A setting's value is hashed, because it may be secret. Both lists of settings must stay equal.
offer: |
  fail() { echo "$*"; exit 1; }
  cli() { ${CONTAINER_CLI:-docker} "$@"; }
  show() { cli container inspect --format "$1" {topic}; }
  settings() { # the second grep names the variables that may differ between hosts
    show '{{range .Config.Env}}{{println .}}{{end}}' | grep -E '^[A-Za-z_][A-Za-z0-9_.]*=' |
      grep -Eiv '^(HOSTNAME|HOME|PATH|TERM|container|[a-z]+_proxy)=' | sed 's/^/variable:/'
    show '{{range .Mounts}}mount:{{.Destination}}={{println .RW}}{{end}}command={{json .Path}} {{json .Args}}{{println}}user={{.Config.User}}'
  }
  hashed() { while IFS= read -r line; do echo "setting $(printf %s "$line" | sha256sum | cut -c 1-16) ${line%%=*}"; done; }
  policy=$(show '{{.HostConfig.RestartPolicy.Name}}')
  case $policy in "" | no) ;; *)
    fail "restart policy $policy could start the old container after a reboot: use --restart=no; the agent restarts the container"
  esac
  [ "$(show '{{.HostConfig.AutoRemove}}')" = false ] || fail "a stop would remove container {topic}: create it without --rm"
  target=$(show '{{range .Mounts}}{{if eq .Source "{directory}"}}{{.Destination}}{{end}}{{end}}')
  [ -n "$target" ] || fail "container {topic} does not mount {directory}"
  volume=$(show '{{range .Mounts}}{{if and (eq .Type "volume") (eq .Source "{directory}")}}{{.Name}}{{end}}{{end}}')
  [ -z "$volume" ] || [ "$(cli volume inspect --format '{{.Driver}}{{range .Options}} {{.}}{{end}}' "$volume")" = local ] ||
    fail "volume $volume has a driver or options, so the engine may unmount it at a stop: use a bind mount of its data"
  other=$(show '{{range .Mounts}}{{if and .RW (eq .Type "volume") (ne .Source "{directory}")}}{{.Destination}} {{end}}{{end}}')
  [ -z "$other" ] || fail "the volume at ${other}would not move: keep its data in {directory}, or use a tmpfs"
  writable() { cli container inspect --format '{{range .Mounts}}{{if .RW}}{{println .Source}}{{end}}{{end}}' "$1"; }
  writable {topic} | while IFS= read -r source; do
    case $source/ in / | "{directory}"/* | /dev/* | /proc/* | /run/* | /sys/* | /var/run/*) continue ;; esac
    [ -e "$source" ] && [ ! -d "$source" ] && [ ! -f "$source" ] ||
      fail "the writable mount of $source would not move: keep its data in {directory}, or mount it read-only"
  done
  for name in $(cli ps --format '{{.Names}}'); do
    [ "$name" = {topic} ] || ! writable "$name" 2>/dev/null | sed 's|$|/|' | awk 'index($0, ENVIRON["directory"] "/") == 1' | grep -q . ||
      fail "container $name can also write to {directory}: stop it, or move both as a Compose project"
  done
  echo "target $target"
  settings | hashed
  layers=$(cli image inspect --format '{{json .RootFS.Layers}}' "$(show '{{.Image}}')")
  echo "layers $layers"
  if [ "$(show '{{.HostConfig.NetworkMode}}')" = host ]; then
    [ -z "$down" ] || exit 0 # only a running container shows its ports
    namespace=$(readlink "/proc/$(show '{{.State.Pid}}')/ns/mnt")
    ss -Hlntup | sed -En 's/^(tcp|udp) +[^ ]+ +[0-9]+ +[0-9]+ +[^ ]+:([0-9]+) .*pid=([0-9]+).*/\1 \2 \3/p' |
      while read -r protocol port pid; do
        [ "$(readlink "/proc/$pid/ns/mnt")" != "$namespace" ] || echo "port $port/$protocol"
      done
  fi

preflight: |
  fail() { echo "$*"; exit 1; }
  cli() { ${CONTAINER_CLI:-docker} "$@"; }
  show() { cli container inspect --format "$1" {topic}; }
  settings() { # the second grep names the variables that may differ between hosts
    show '{{range .Config.Env}}{{println .}}{{end}}' | grep -E '^[A-Za-z_][A-Za-z0-9_.]*=' |
      grep -Eiv '^(HOSTNAME|HOME|PATH|TERM|container|[a-z]+_proxy)=' | sed 's/^/variable:/'
    show '{{range .Mounts}}mount:{{.Destination}}={{println .RW}}{{end}}command={{json .Path}} {{json .Args}}{{println}}user={{.Config.User}}'
  }
  hashed() { while IFS= read -r line; do echo "setting $(printf %s "$line" | sha256sum | cut -c 1-16) ${line%%=*}"; done; }
  cli version >/dev/null
  running=$(show '{{.State.Running}}' 2>/dev/null) ||
    fail "container {topic} is missing: pull the source's image, and create the container without starting it"
  [ "$running" = false ] || fail "container {topic} already runs here: choose another node, or stop it if it is unused"
  policy=$(show '{{.HostConfig.RestartPolicy.Name}}')
  case $policy in "" | no) ;; *)
    fail "restart policy $policy could start container {topic} without the agent: use --restart=no"
  esac
  [ "$(show '{{.HostConfig.AutoRemove}}')" = false ] || fail "a stop would remove container {topic}: create it without --rm"
  target=$(show '{{range .Mounts}}{{if eq .Source "{directory}"}}{{.Destination}}{{end}}{{end}}')
  volume=$(show '{{range .Mounts}}{{if and (eq .Type "volume") (eq .Source "{directory}")}}{{.Name}}{{end}}{{end}}')
  [ -z "$volume" ] || [ "$(cli volume inspect --format '{{.Driver}}{{range .Options}} {{.}}{{end}}' "$volume")" = local ] ||
    fail "volume $volume has a driver or options, so the engine may unmount it at a stop: use a bind mount of its data"
  layers=$(cli image inspect --format '{{json .RootFS.Layers}}' "$(show '{{.Image}}')")
  for address in $(show '{{json .HostConfig.PortBindings}}' | grep -o '"HostIp":"[0-9.]*"' | cut -d '"' -f 4); do
    case $address in 0.0.0.0 | 127.*) continue ;; esac
    grep -FwA 1 -- "-- $address" /proc/net/fib_trie | grep -q 'host LOCAL' ||
      fail "container {topic} publishes a port on $address, which this host lacks: create it with an address of this host"
  done
  published=$(show '{{range $port, $to := .HostConfig.PortBindings}}{{range $to}}{{if .HostPort}}port {{.HostPort}}/{{println $port}}{{end}}{{end}}{{end}}')
  printf '%s\n' "$offer" "$published" | while read -r key value; do
    case $key in
    target) [ "$target" = "$value" ] ||
      fail "container {topic} must mount {directory} at $value: create the container with that mount, or move with --dir to the mounted path" ;;
    layers) [ "$layers" = "$value" ] ||
      fail "container {topic} has a different image than on the source: pull the source's image by its digest, and create the container again" ;;
    port)
      used=$(ss -Hln "--${value##*/}" "sport = :${value%%/*}")
      [ -z "$used" ] || fail "port ${value%%/*} is in use by another server: choose another node or port" ;;
    esac
  done
  theirs=$(printf '%s\n' "$offer" | grep '^setting ') || exit 0 # the source has an older recipe
  differ=$({ printf '%s\n' "$theirs"; settings | hashed; } | sort | uniq -u | cut -d ' ' -f 3- | sort -u | tr : ' ' | paste -sd ,)
  [ -z "$differ" ] || fail "container {topic} differs from the source's in its $differ: create it with the same options"
