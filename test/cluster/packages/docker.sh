#!/bin/bash
# Follows docs/compose.md verbatim with a Docker engine, and moves the project back, under writes. The project has a
# database in a named volume, and an application with a bind mount. Its last line is the verdict.
hosts="app-1 app-2"
. /hosts-lib.sh
put() { curl -fs -m 60 -X POST "$1:8080/$2"; }
list() { curl -fsS -m 60 "$1:8080"; }
services() { ssh "$1" docker ps --all --format "'{{.Names}}:{{.State}}'" | sort | xargs; }
arrived() { # arrived HOST SOURCE MOVES
  say "only $1 runs the project, and it has every acknowledged write"
  eventually acknowledged_by "$1"
  eventually audits_passed "$3"
  eventually status_is_ok
  has_every_write "$1"
  [ "$(services "$1")" = "cloud-app-1:running cloud-db-1:running" ]
  [ "$(services "$2")" = "" ]
}

say "both hosts run Docker, and only app-1 has the image and the project"
for h in $hosts; do ssh "$h" systemctl enable --quiet --now docker; done
ssh app-1 docker version --format "'Docker {{.Server.Version}}'"
scp -q /compose_app.py app-1:/
# No registry is reachable, so the image consists of the host's own programs.
ssh app-1 bash -eu -o pipefail <<'SH'
cd "$(mktemp -d)"
chmod 755 .
bin=$(echo /usr/lib/postgresql/*/bin)
programs=$(echo "$bin"/{postgres,initdb,psql,pg_isready} /bin/sh /usr/bin/{python3,chown,setpriv})
cp -rL --parents $programs $(ldd $programs | grep -o '/lib[^ ]* (' | cut -d ' ' -f 1 | sort -u) /compose_app.py \
  "$bin"/../lib/{plpgsql,dict_snowball}.so /usr/share/postgresql /usr/share/zoneinfo/UTC /usr/lib/python3.* .
install -d -m 1777 tmp
install -D -m 644 /dev/stdin etc/passwd <<<'postgres:x:1500:1500::/data:/bin/sh'
install -m 755 /dev/stdin bin/database <<'ENTRYPOINT'
#!/bin/sh -e
as="setpriv --reuid 1500 --regid 1500 --clear-groups"
if [ ! -e /data/base ]; then
  chown 1500:1500 /data
  $as initdb --no-sync --auth trust /data
  echo 'host all all all trust' >>/data/pg_hba.conf
fi
exec $as postgres -D /data -k /tmp -h '*' -c shared_buffers=16MB
ENTRYPOINT
tar -c . | docker import --change "ENV PATH=$bin:/usr/bin:/bin" - cloud:1
rm -r "$PWD"

mkdir /srv/cloud
cd /srv/cloud
echo PORT=8080 >.env
cat >compose.yaml <<'YAML'
services:
  db:
    image: cloud:1
    command: database
    restart: always
    stop_signal: SIGINT
    stop_grace_period: 1m
    volumes: ["db:/data"]
    healthcheck: {test: pg_isready -h 127.0.0.1 -U postgres -t 30, interval: 2s, start_period: 5m, start_interval: 1s}
  app:
    image: cloud:1
    command: python3 /compose_app.py
    restart: always
    ports: ["${PORT}:80"]
    environment: {DIRS: /files, SQL: psql -h db -U postgres -qAtc}
    volumes: ["./files:/files"]
    depends_on: {db: {condition: service_healthy}}
volumes: {db: {}}
YAML
docker compose --progress quiet up -d </dev/null
SH
start_client
eventually acknowledged_by app-1

say "the guide's commands"
mapfile -t lines < <(example compose.md '--store compose')
[ ${#lines[@]} = 4 ]
for line in "${lines[@]}"; do
  case $line in *--wait*)
    # No registry has the image, so the move is blocked until the printed command has transferred it.
    eventually exits 3 "only the source has this version of the image" bash -c "$(example compose.md --dry-run)"
    cat /tmp/output
    enter "$(sed -n 's/.*transfer it with "\([^"]*\)".*/\1/p' /tmp/output)"
    ;;
  esac
  enter "$line"
  follow
done
arrived app-2 app-1 1

say "the way back"
enter "${lines[-1]/--to app-2/--to app-1}"
arrived app-1 app-2 2
stop_client
has_every_write app-1
[ "$(writers)" = "app-1 app-2 app-1" ]

say "a project that has a secret and a home directory from its user's shell"
ssh app-2 bash -eu <<'SH'
mkdir /opt/notes
cd /opt/notes
cat >compose.yaml <<'YAML'
x-idle: &idle {image: "cloud:1", init: true, command: [python3, -c, "import signal, sys; signal.signal(15, lambda *_: sys.exit()); signal.pause()"]}
services:
  web: {<<: *idle, restart: always, secrets: [password], volumes: ["~/data:/data"]}
  db: *idle
secrets: {password: {environment: PASSWORD}}
YAML
HOME=/opt/notes/home PASSWORD=hunter2 docker compose --progress quiet up -d </dev/null
SH
naradctl-plane store adopt notes --store compose --node app-2 --dir /opt/notes
eventually exits 3 "from the variable PASSWORD, which is not set" naradctl-plane store restart notes
ssh app-2 'echo PASSWORD=hunter2 >/opt/notes/.env; touch /opt/notes/home/data/kept'
naradctl-plane store restart notes
ssh app-2 "docker exec notes-web-1 sh -c '[ -e /data/kept ]'"

say "its service without a restart policy returns after a restart of the engine"
ssh app-2 systemctl restart docker
both_run() { [ "$(services app-2)" = "notes-db-1:running notes-web-1:running" ]; }
eventually both_run
eventually status_is_ok
echo "verdict: PASS $(wc -l <$ledger) writes kept in ${SECONDS}s"
