# Sourced by the setup-* stories, which run on a workstation that has only the binary. They set $hosts first.
set -eEu -o pipefail
export TERM=dumb PAGER=cat
say() { echo "--- $* (${SECONDS}s)"; }
trap 'echo "verdict: FAIL in line $LINENO: $BASH_COMMAND"' ERR
trap 'for h in $hosts; do ssh "root@$h" systemctl poweroff || true; done >/dev/null 2>&1' EXIT
eventually() {
  for _ in $(seq 240); do "$@" >/dev/null 2>&1 && return; sleep 0.5; done
  "$@"
}
prints() { # prints TEXT COMMAND…: the command succeeds, and its output contains TEXT
  "${@:2}" 2>&1 | tee /tmp/output
  grep -qF -- "$1" /tmp/output
}
exits() { # exits CODE TEXT COMMAND…: the command exits with CODE, and its output contains TEXT
  local code=0
  "${@:3}" >/tmp/output 2>&1 || code=$?
  cat /tmp/output
  [ $code = "$1" ] && grep -qF -- "$2" /tmp/output || return 1
}
offered() { sed -n 's/^  \(run\|choice\): //p' /tmp/output; }
follow() { # runs the commands that the last command printed, and accepts each choice
  local line lines
  mapfile -t lines < <(offered)
  for line in "${lines[@]}"; do
    echo "\$ $line"
    bash -c "$line" </dev/null
  done
}

if [ -e bin/naradctl-plane_new.deb ]; then
  dpkg -x bin/naradctl-plane_new.deb /tmp/package
  install /tmp/package/usr/bin/naradctl-plane /usr/local/bin/
fi
for h in $hosts; do eventually ssh "root@$h" systemctl is-active multi-user.target; done
