#!/bin/bash
# The README's story as a sudo user behind a jump host, with a client on a third host. The workstation reaches only the
# jump host's sshd, and knows the hosts only as SSH aliases. Then a colleague, a host that is down, a lost CA key, and
# the removal of the product. Its last line is the verdict.
hosts="db-1 db-2 client jump"
mkdir -p ~/.ssh
cat >~/.ssh/config <<'CONFIG'
Host jump
  HostName 192.168.7.8
Host db-1
  HostName 10.0.0.11
Host db-2 db-2-password
  HostName 10.0.0.12
Host db-2-password
  User bob
  PubkeyAuthentication no
Host client
  HostName 10.0.0.13
Host db-* client
  User ops
  ProxyJump jump
CONFIG
. /setup-lib.sh
commands() { awk -v n="$2" '/^```/ {if (on && ++seen == n) exit; on = $0 == "```sh"; next} on && seen == n - 1' "/$1.md"; }
story() { # story PAGE N: the page's Nth block of commands, each followed by those that it prints
  local line lines
  mapfile -t lines < <(commands "$1" "$2")
  [ ${#lines[@]} -gt 0 ]
  for line in "${lines[@]}"; do
    echo "\$ $line"
    timeout 600 bash -c "$line" </dev/null 2>&1 | tee /tmp/output
    cat /tmp/output >>/tmp/story
    follow
  done
}
sql() { ssh client "PGPASSWORD=secret psql -h 10.0.0.12 -U postgres -Atc '$1'"; }
complete() { sql 'select * from orders' | sort >/tmp/stored && [ -z "$(ssh client sort /tmp/acknowledged | comm -23 - /tmp/stored)" ]; }
no_ssh() { ! grep -qsx ssh /proc/[0-9]*/comm; }
as_bob() { XDG_CONFIG_HOME=/tmp/bob naradctl-plane "$@"; }
pki=~/.config/naradctl-plane/clusters/default

say "the hosts have a sudo user, a noisy shell and no forwarding; db-1 has the data"
ssh root@client 'useradd -m -p "*" ops'
for h in db-1 db-2; do
  ssh "root@$h" 'set -e; useradd -m -s /usr/bin/tcsh -p "*" ops; echo "ops ALL=NOPASSWD: ALL" >/etc/sudoers.d/ops
    echo "127.0.1.1 $(uname -n)" >>/etc/hosts
    echo "echo -n welcome" >/home/ops/.tcshrc; useradd -m bob; echo bob:secret | chpasswd
    printf "AllowTcpForwarding no\nMaxSessions 2\n" >/etc/ssh/sshd_config.d/strict.conf; systemctl reload ssh'
done
ssh root@db-1 'set -e; cd /
  pg_conftool set listen_addresses "*"
  echo "host all all 10.0.0.0/24 scram-sha-256" >>/etc/postgresql/15/main/pg_hba.conf
  systemctl restart postgresql@15-main
  runuser -u postgres -- psql' <<<"alter role postgres password 'secret'; create table orders (id int);"
ssh root@client 'cat >/writer; systemd-run -q -u writer -E PGPASSWORD=secret -E PGCONNECT_TIMEOUT=2 bash /writer' <<'WRITER'
for ((i = 1; ; i++)); do
  for h in 10.0.0.11 10.0.0.12; do
    psql -h $h -U postgres -qc "insert into orders values ($i)" && echo $i >>/tmp/acknowledged && break
  done
  sleep 0.2
done
WRITER
eventually ssh client test -s /tmp/acknowledged

say "setup says which network it chooses"
prints "network: 10.8.0.0/24, with db-1 at 10.8.0.11" naradctl-plane setup db-1 db-2 --network 10.8.0.0/24 --dry-run
exits 3 "has no address in 10.9.0.0/24" naradctl-plane setup db-1 db-2 --network 10.9.0.0/24

say "the README's story"
started=$SECONDS
story README 3
took=$((SECONDS - started))
grep -q 'network: 10.0.0.0/24' /tmp/story
grep -q 'goes through ssh' /tmp/story
eventually sql 'insert into orders values (0)'

say "commands reach the agents and serve the console, and leave no ssh"
naradctl-plane topic create events --partitions 4
seq 20000 | naradctl-plane produce events
naradctl-plane topic peek events --max 2
[ "$(naradctl-plane consume events --group check --ack --max 20000 | wc -l)" = 20000 ]
naradctl-plane cluster snapshot save /tmp/backup
naradctl-plane cluster events | tail -n 1
naradctl-plane ui --listen 127.0.0.1:7600 >/tmp/ui &
console=$!
eventually grep -q http /tmp/ui
session=$(curl -fsS 127.0.0.1:7600/session -d "$(sed -n '1s/.*=//p' /tmp/ui)" | sed 's/.*"secret":"//; s/".*//')
console_works() {
  curl -fsS 127.0.0.1:7600/api/naradplane.v1.ClusterService/GetClusterStatus -d '{}' \
    -H 'Content-Type: application/json' -H "Authorization: Bearer $session" | grep -o 'VERDICT_[A-Z]*'
}
console_works

say "while db-1 does not answer the jump host, db-2 relays"
ssh root@db-2 ssh 10.0.0.11 ip route add blackhole 10.0.0.8
time naradctl-plane cluster status
time timeout 4 naradctl-plane cluster members
eventually console_works
ssh root@db-2 ssh 10.0.0.11 ip route del blackhole 10.0.0.8
kill -KILL $console
naradctl-plane topic delete events --yes
eventually no_ssh

say "root on each host needs no flags, and an agent's certificate changes nothing"
for h in db-1 db-2; do prints "2 alive" ssh $h sudo naradctl-plane cluster status; done
exits 3 "requires the operator role" ssh db-1 sudo naradctl-plane topic create other --partitions 1
exits 1 "no controller answers" ssh db-1 naradctl-plane cluster status
exits 1 "no controller answers" ssh db-1 sudo naradctl-plane cluster status --context none

say "the router of docs/routing.md has its template and its credentials"
bash -ev -o pipefail -c "$(commands routing 1 | sed 's/db-2:7400/10.0.0.12:7400/')"
prints "shop-0 = host=10.0.0.12" ssh db-1 sudo runuser -u postgres -- naradctl-plane routes shop \
  --template /usr/share/doc/naradctl-plane/stores/pgbouncer.tmpl
ssh db-1 sudo rm -r /etc/naradctl-plane/router.token /var/lib/postgresql/.config

say "a remedy runs as printed"
ssh db-1 sudo systemctl stop naradctl-plane-agent
eventually prints "next: ssh db-1 sudo systemctl restart" naradctl-plane cluster status -o wide
sed -n 's/^ *next: ssh/ssh/p' /tmp/output | sort -u | bash -ev
eventually naradctl-plane cluster status --check

say "a colleague types a password once, and slowly"
prints "$pki/bob.crt" naradctl-plane tls issue bob
bash -c "$(sed -n 's/^Grant a role: //p' /tmp/output)"
mkdir /tmp/bob
cp $pki/{ca.crt,bob.crt,bob.key} /tmp/bob
(cd /tmp/bob && XDG_CONFIG_HOME=/tmp/bob bash -c "$(sed -n 's/.*connects with: //; T; s/USER@HOST/db-2-password/p' /tmp/output)")
install /dev/stdin /tmp/askpass <<<$'#!/bin/sh\necho >>/tmp/asked; sleep ${TYPING:-0}; echo secret'
export SSH_ASKPASS=/tmp/askpass SSH_ASKPASS_REQUIRE=force
TYPING=11 as_bob routes
[ "$(wc -l </tmp/asked)" = 1 ]

say "a host that is not listed is not retired by a run: line"
prints "choice: naradctl-plane cluster decommission" naradctl-plane setup db-2
[ -z "$(sed -n /run:/p /tmp/output)" ]

say "the workstation is lost, and with it the CA's key"
rm -r ~/.config/naradctl-plane
exits 3 lost-ca-key.md naradctl-plane setup db-1 db-2
exits 3 "list all hosts" naradctl-plane setup db-2 --rotate-ca start
story lost-ca-key 1
as_bob cluster status
story lost-ca-key 2
naradctl-plane cluster status --check
cp $pki/ca.crt /tmp/bob
exits 1 "TLS handshake failed" as_bob cluster status
naradctl-plane tls issue bob
cp $pki/bob.{crt,key} /tmp/bob
as_bob cluster status
prints "up to date" naradctl-plane setup db-1 db-2

say "the product is removed once it manages nothing"
exits 3 "retire it first" naradctl-plane setup db-1 --remove --yes
exits 3 "still manages shop" naradctl-plane setup db-1 db-2 --remove --yes
ssh root@client systemctl stop writer
# The removal would keep the deleted topic's copies. Their retention starts again with each restart of an agent.
for h in db-1 db-2; do
  eventually ssh "root@$h" 'test -z "$(find /var/lib/naradctl-plane/agent/store/quarantine -type f)"'
done
prints released naradctl-plane store release shop
follow
exits 2 "confirm with --yes" naradctl-plane setup db-1 db-2 --remove
ssh root@db-2 'mkdir /run/systemd/system/naradctl-plane-controller.service.d; cd /run/systemd/system/naradctl-plane-controller.service.d
  printf "[Unit]\nRefuseManualStop=yes\n" >refuse.conf; systemctl daemon-reload'
exits 1 "repeat the command" naradctl-plane setup db-1 db-2 --remove --yes
ssh root@db-2 'rm -r /run/systemd/system/naradctl-plane-controller.service.d; systemctl daemon-reload; systemctl stop naradctl-plane-controller'
prints "an old copy" naradctl-plane setup db-1 db-2 --remove --yes
prints "an old copy" naradctl-plane setup db-1 db-2 --remove --yes
for h in db-1 db-2; do
  ssh "root@$h" 'find /etc /usr /var/lib -xdev -path "*naradctl*" ! -path "/var/lib/naradctl-plane-stores*" ! -path "*.away/*"' | tee -a /tmp/left
done
# Only db-1 keeps its gate, which stops the unit from starting on the old copy.
gate=/etc/systemd/system/postgresql@15-main.service.d/naradctl-plane-gate.conf
grep -qF "db-1: $gate (" /tmp/output
[ "$(cat /tmp/left)" = $gate ]
[ "$(naradctl-plane context list | wc -l)" = 1 ]
eventually no_ssh

say "the server is an ordinary Debian cluster"
ssh root@db-2 'touch /run/before-reboot; systemctl reboot' || true
eventually ssh -o ConnectTimeout=1 db-2 test ! -e /run/before-reboot
eventually complete
ssh db-2 'cd /; sudo pg_upgradecluster -v 15 --rename upgraded 15 main && pg_lsclusters'
prints upgraded sql 'show data_directory'
complete
echo "verdict: PASS ${took}s for the README's story, $(ssh client cat /tmp/acknowledged | wc -l) writes kept"
