#!/bin/bash
# Follows docs/compose.md on two hosts, with stand-ins for six applications. This workstation is their client, and keeps a
# ledger of the writes that they have acknowledged. Its last line is the verdict.
# ENGINE is podman, docker or docker-containerd. PHASES selects parts; faults and downtime need cloud.
hosts="db-1 db-2"
case $ENGINE in
podman) cli=podman volumes=/var/lib/containers/storage/volumes ;;
*) cli=docker volumes=/var/lib/docker/volumes ;;
esac
. /setup-lib.sh
. /compose-projects.sh
trap 'echo "verdict: FAIL in line $LINENO: $BASH_COMMAND"; naradctl-plane cluster status; naradctl-plane cluster moves -o wide' ERR
declare -A port=([cloud]=8081 [git]=8082 [photos]=8083 [blog]=8084 [papers]=8085 [vault]=8086)
guide() { # guide PROJECT PATTERN: runs the guide's matching command for a project, and those that it prints
  grep -m 1 "^naradctl-plane .*$2" /compose.md | sed "s/app-/db-/g; s/cloud/$1/g" | timeout 600 bash -ev 2>&1 | tee /tmp/output
}
in_project() { ssh "$1" "set -e; cd /srv/$2; $3"; } # in_project HOST PROJECT COMMANDS
create() { compose_file "$1" | ssh db-1 "mkdir -p /srv/$1; cat >/srv/$1/compose.yaml"; }
up() { in_project db-1 "$1" 'docker compose up -d -t 10 --quiet-pull 2>&1 | tail -n 1'; eventually put "$1"; }
move() { naradctl-plane cluster move start "$1/0" --to "$2" --wait --timeout 10m; }
blocked() { exits 3 "$2" naradctl-plane cluster move start "$1/0" --to db-2 --dry-run; }
quoted() { grep -o "\"[^\"]*$1[^\"]*\"" /tmp/output | head -n 1 | tr -d '"'; } # the printed command that contains a word
discard_original() { # runs the command that status has printed for the copy from before a failed start
  bash -c "$(grep 'did not come from' /tmp/output | grep -o 'naradctl-plane cluster partition discard [^"]*') --yes"
}
healthy() { eventually prints OK naradctl-plane cluster status --check; }

put() { # put PROJECT: writes to whichever host accepts it, and notes the acknowledged order and its time in the ledger
  local h id=$((${EPOCHREALTIME/./} / 1000 % 1000000000))
  for h in $hosts; do
    if curl -fs --connect-timeout 0.3 -m 10 -X POST "$h:${port[$1]}/$id"; then echo "$id $EPOCHREALTIME" >>"/tmp/$1.ledger" && return; fi
  done
  return 1
}
list() { curl -fs --connect-timeout 1 -m 20 "$2:${port[$1]}"; }
has_all() { list "$1" "$2" | sort >/tmp/stored && [ -z "$(cut -d ' ' -f 1 "/tmp/$1.ledger" | sort | comm -23 - /tmp/stored)" ]; }
only_on() { # only_on PROJECT HOST: that host has every order, and the other has none of the project's containers
  local other=db-$((3 - ${2#db-}))
  eventually has_all "$1" "$2"
  [ -z "$(ssh $other $cli ps -aq --filter "label=com.docker.compose.project.working_dir=/srv/$1")" ]
}
writing() { # writing PROJECT COMMAND…: runs it under writes, and sets $gap to the longest time between two of them
  local first writer
  rm -f /tmp/stop
  first=$(wc -l <"/tmp/$1.ledger")
  until [ -e /tmp/stop ]; do put "$1" || true; sleep 0.1; done &
  writer=$!
  sleep 1
  "${@:2}"
  touch /tmp/stop
  wait $writer
  eventually put "$1"
  gap=$(awk -v first="$first" 'NR > first { if (last && $2 - last > gap) gap = $2 - last; last = $2 } END { printf "%.1f", gap }' "/tmp/$1.ledger")
  echo "the client waited $gap s"
}
there_and_back() { local h; for h in db-2 db-1; do writing "$1" move "$1" $h; only_on "$1" $h; done; healthy; }
retire() { naradctl-plane store release "$1"; in_project db-1 "$1" 'docker compose down -t 1 2>&1 | tail -n 1'; }
reboot_host() {
  ssh "$1" 'touch /run/before-reboot; systemctl reboot --force' || true
  eventually ssh -o ConnectTimeout=1 "$1" test ! -e /run/before-reboot
}

start_podman() {
  ssh "$1" 'cat >/etc/systemd/system/cgroups.service; systemctl enable -q --now cgroups' <<'UNIT'
[Unit]
Description=Let runc use the version 1 controllers, which systemd-nspawn mounts read-only
Before=naradctl-plane-agent.service podman-restart.service
[Service]
Type=oneshot
ExecStart=/bin/sh -c 'findmnt -nt cgroup -o TARGET | xargs -rn 1 mount -o remount,bind,rw'
[Install]
WantedBy=multi-user.target
UNIT
  ssh "$1" bash -e <<SH
mkdir -p /etc/containers/registries.conf.d
printf '[containers]\ndefault_ulimits = ["nofile=1024:1024", "nproc=1024:1024"]\nkeyring = false\n' >/etc/containers/containers.conf
printf '[engine]\nruntime = "runc"\ncgroup_manager = "cgroupfs"\n' >>/etc/containers/containers.conf
printf '[[registry]]\nlocation = "$REGISTRY"\ninsecure = true\n' >/etc/containers/registries.conf.d/story.conf
systemctl enable -q --now podman.socket podman-restart
echo 'L /run/docker.sock - - - - podman/podman.sock' >/etc/tmpfiles.d/docker.conf
systemd-tmpfiles --create docker.conf
SH
}
start_docker() {
  local containerd=false driver=overlay2
  [ "$ENGINE" = docker ] || containerd=true driver=overlayfs
  ssh "$1" 'mkdir -p /etc/docker; cat >/etc/docker/daemon.json; systemctl enable -q --now docker' <<JSON
{"insecure-registries": ["$REGISTRY"], "features": {"containerd-snapshotter": $containerd}}
JSON
  prints $driver ssh "$1" "docker info --format 'Docker {{.ServerVersion}} with {{.Driver}}'"
}
prepare() {
  say "each host gets an engine and Compose, and the workstation a registry"
  for h in $hosts localhost; do
    ssh $h "mkdir /etc/vault; echo UTC >/etc/timezone
      systemctl mask -q --now postgresql@${POSTGRES##*/}-main redis-server docker-registry"
    "start_$cli" $h
  done
  printf 'version: 0.1\nstorage: {filesystem: {rootdirectory: /tmp/registry}}\nhttp: {addr: ":5000"}\n' >/tmp/registry.yaml
  systemd-run -q --unit registry docker-registry serve /tmp/registry.yaml
  build_images
  guide cloud setup
}

cloud() {
  say "five services, two named volumes, an anonymous one, and a cron job that ignores its stop signal"
  create cloud
  up cloud
  guide cloud adopt
  cp /tmp/output /tmp/adopted
  blocked cloud "store convert /srv/cloud"
  cp /tmp/adopted /tmp/output
  writing cloud follow
  [ "$(ssh db-1 stat -c %u /srv/cloud/volumes/db)" = 1500 ]
  ! ssh db-1 $cli run --rm -v cloud_html:/html $REGISTRY/app:1 sleep 0 || false
  ssh db-1 $cli run -d --name uploader -v /srv/cloud/volumes/html:/html $REGISTRY/app:1 sleep infinity
  blocked cloud "container uploader is not part of the project"
  ssh db-1 "$cli kill uploader; $cli rm -f uploader"
  guide cloud dry-run
  follow
  grep -q "outside their mounts is lost" /tmp/output
  writing cloud guide cloud --wait
  grep -q "had to kill service cron$" /tmp/output
  only_on cloud db-2
  prints "from the image" curl -fs db-2:8091/index.html
  writing cloud move cloud db-1
  only_on cloud db-1
}

restart_engine() {
  case $cli in
  podman) ssh "$1" 'systemctl stop podman.service; podman kill -a; systemctl restart podman-restart' ;;
  docker) ssh "$1" systemctl restart docker ;;
  esac >/dev/null 2>&1 || true
}
kill_agent() { ssh "$1" systemctl kill --kill-whom main --signal KILL naradctl-plane-agent; }
copying() { true; }
stopping() { until ! list cloud "$from" >/dev/null; do sleep 0.1; done; }
starting() { until [ -n "$(ssh "$to" $cli ps -q --filter name=cloud)" ]; do sleep 0.1; done; }
strike() { # strike PHASE FAULT HOST
  naradctl-plane cluster move start cloud/0 --to "$to" >/dev/null 2>&1
  "$1"
  "$2" "${!3}"
  local end=$((SECONDS + 300)) changed=
  until naradctl-plane cluster moves 2>&1 | grep -q "no moves in flight" && has_all cloud "$to" 2>/dev/null; do
    # A start that the fault has ruined may need the operator's decision.
    naradctl-plane cluster status >/tmp/output 2>&1 || true
    ! grep -q "failed start on $to has changed its files" /tmp/output || changed=yes
    ! grep -E "failed (to )?start" /tmp/output || naradctl-plane cluster move retry cloud/0 || true
    ((SECONDS < end))
    sleep 2
  done
  # After a retry on changed files, the source keeps the original until the operator has checked the service.
  [ -n "$changed" ] || return 0
  eventually prints "may lack data that an old copy on $from has" naradctl-plane cluster status
  eventually prints "partition discard cloud/0" naradctl-plane cluster status -o wide
  discard_original
}
faults() {
  local fault from=db-1 to=db-2
  for fault in {copying,stopping}\ {restart_engine,reboot_host}\ from {stopping,starting}\ {restart_engine,reboot_host}\ to \
    "stopping kill_agent from" "starting kill_agent to" "copying kill_agent to"; do
    say "a move to $to: $fault"
    # shellcheck disable=SC2086
    writing cloud strike $fault
    only_on cloud $to
    healthy
    read -r from to <<<"$to $from"
  done
  move cloud db-1
}

down_and_up() { in_project db-1 cloud 'docker compose down -t 10; docker compose up -d' >/dev/null 2>&1; }
by_hand() { # The first copy runs while the project does. The project then starts where it was, which takes as long.
  in_project db-1 cloud 'copy() { rsync -a --numeric-ids --delete --inplace --fsync ./ db-2:/srv/by-hand/; }
    copy || [ $? = 24 ]; docker compose down -t 10; copy; docker compose up -d' >/dev/null 2>&1
}
downtime() {
  say "the downtime at 2 GB, against down and up on one host, and against rsync"
  in_project db-1 cloud 'mkdir volumes/html/files; for i in $(seq 200); do head -c 10M /dev/urandom >volumes/html/files/$i; done; sync'
  naradctl-plane cluster maintenance start db-1
  writing cloud down_and_up
  restarted=$gap
  writing cloud by_hand
  manual=$gap
  naradctl-plane cluster maintenance stop db-1
  ssh db-2 rm -r /srv/by-hand
  healthy
  writing cloud move cloud db-2
  figures="; at 2 GB the move took ${gap}s of downtime, down and up ${restarted}s, and rsync ${manual}s"
  only_on cloud db-2
  in_project db-2 cloud 'rm -r volumes/html/files'
  move cloud db-1
  retire cloud
}

git() {
  say "bind mounts, host files, a one-shot service, an external network, and an image that only the source has"
  ssh db-1 "$cli network create proxy; mkdir -p /tmp/git; cd /tmp/git; echo 1 >version
    printf 'FROM $REGISTRY/app:1\nCOPY version /\n' >Dockerfile; $cli build -q -t localhost/git:1 ."
  create git
  up git
  guide git adopt
  blocked git "lacks the external network proxy"
  # shellcheck disable=SC2029
  ssh db-2 "$(quoted network)"
  bash -c "$(quoted save)"
  ssh db-2 systemd-run -q --unit squatter python3 -m http.server 2222
  eventually curl -fs db-2:2222
  blocked git "port 2222/tcp is in use by python3"
  ssh db-2 systemctl stop squatter
  there_and_back git
  retire git
}

photos() {
  say "paths from .env, fixed names, an image pinned by its digest, and a library on another disk"
  create photos
  in_project db-1 photos "printf '%s\n' UPLOAD_LOCATION=/mnt/library DB_LOCATION=./postgres DIRS=/upload \
    'SQL=$POSTGRES/bin/psql -h db -U postgres -qAtc' >.env"
  up photos
  in_project db-1 photos 'docker compose run --rm backup'
  guide photos adopt
  follow
  blocked photos "can write to /mnt/library"
  in_project db-1 photos 'mv /mnt/library .; sed -i s,/mnt/library,./library, .env'
  blocked photos "docker compose up -d"
  up photos
  there_and_back photos
  ssh db-1 test -e /srv/photos/volumes/backups/compose_app.py
  retire photos
}

blog() {
  say "a link to an absolute path, volumes on another file system, an interrupted conversion, and the way back"
  ssh db-1 mount --bind $volumes $volumes
  create blog
  ssh db-1 "mkdir /srv/elsewhere; $cli volume create -o type=none -o o=bind -o device=/srv/elsewhere blog_html"
  in_project db-1 blog 'docker compose up -d 2>&1 | tail -n 1'
  exits 3 "has a driver or options" ssh db-1 naradctl-plane store convert /srv/blog
  in_project db-1 blog "docker compose down -t 10 2>&1 | tail -n 1; $cli volume rm blog_html"
  up blog
  guide blog adopt
  ssh db-1 'naradctl-plane store convert /srv/blog >/tmp/convert.log & until grep -q copying /tmp/convert.log; do sleep 0.01; done; kill -9 $!'
  eventually has_all blog db-1
  ssh db-1 test -d /srv/blog/volumes/db/shop
  healthy
  there_and_back blog
  [ "$(ssh db-1 readlink /srv/blog/volumes/db/mysql.sock)" = /var/run/mysqld/mysqld.sock ]
  naradctl-plane store release blog
  sed -n '/^docker compose down/,/^```/{/```/d; /cloud_db/{p; s/db/html/g}; p}' /compose.md | sed s/cloud/blog/ | ssh db-1 'cd /srv/blog; bash -ev' 2>&1 | grep -v '^ '
  in_project db-1 blog "chown --reference=volumes/db $volumes/blog_db/_data; rm -r volumes"
  eventually has_all blog db-1
  in_project db-1 blog 'docker compose down -t 1 2>&1 | tail -n 1'
}

papers() {
  say "the user's own override file, and a server that restarts until its database is up"
  create papers
  in_project db-1 papers "echo 'services: {web: {ports: [\"8085:80\"]}}' >compose.override.yaml"
  up papers
  guide papers adopt
  exits 3 "Add these lines to /srv/papers/compose.override.yaml" ssh db-1 naradctl-plane store convert /srv/papers
  sed -n '/^services:/,$p' /tmp/output | sed 's/^  web:$/&\n    ports: ["8085:80"]/' | ssh db-1 'cat >/srv/papers/compose.override.yaml'
  up papers
  has_all papers db-1
  writing papers ssh db-1 naradctl-plane store convert /srv/papers
  there_and_back papers
  retire papers
}

vault() {
  say "a health check with an interval of 60 s, failed starts, an upgrade and a crash"
  create vault
  up vault
  guide vault adopt
  there_and_back vault
  [ "${gap%.*}" -lt 20 ]
  ssh db-2 'echo "echo no licence; exit 7" >/etc/vault/broken'
  exits 1 "was returned to db-1" move vault db-2
  grep -q "exited with code 7.*no licence" /tmp/output
  only_on vault db-1
  ssh db-2 "echo 'python3 -c \"import sqlite3; db = sqlite3.connect(\\\"/data/vault.db\\\"); db.execute(\\\"insert into orders values (1)\\\"); db.commit(); db.close()\"; exit 8' >/etc/vault/broken"
  exits 1 "to move its current files back" move vault db-2
  echo "1 $EPOCHREALTIME" >>/tmp/vault.ledger
  bash -c "$(grep -o 'naradctl-plane cluster move start [^)]*' /tmp/output)"
  only_on vault db-1
  ssh db-2 rm /etc/vault/broken
  naradctl-plane cluster move cancel vault/0
  eventually prints "did not come from this one" naradctl-plane cluster status -o wide
  discard_original
  tar -C /tmp/image --exclude empty-mariadb -c . | $cli import - $REGISTRY/app:1
  $cli push -q $REGISTRY/app:1
  in_project db-1 vault 'docker compose pull -q'
  blocked vault "runs another image"
  up vault
  ssh db-1 $cli kill vault-vault-1
  eventually has_all vault db-1
  writing vault move vault db-2
  only_on vault db-2
  ssh db-2 $cli exec vault-vault-1 sh -c "'[ ! -e /empty-mariadb ]'"
  healthy
}

for part in prepare ${PHASES:-cloud faults downtime git photos blog papers vault}; do $part; done
echo "verdict: PASS $(cat /tmp/*.ledger | wc -l) writes kept on $ENGINE${figures:-}"
