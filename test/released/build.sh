#!/bin/sh
# build.sh BINARY [TAGS] builds a release from git history: commit $RELEASE, or else the latest one.
# It exits with 3 if the clone does not have that commit.
set -e
commit=${RELEASE:-$(tail -n 1 "$(dirname "$0")/RELEASES")}
git cat-file -e "$commit^{commit}" 2>/dev/null || { echo "this clone does not have the released commit $commit" >&2; exit 3; }
case $1 in /*) out=$1 ;; *) out=$PWD/$1 ;; esac
source=$(mktemp -d)
trap 'rm -rf "$source"' EXIT
git archive "$commit" | tar x -C "$source"
cd "$source"
CGO_ENABLED=0 go build -trimpath -buildvcs=false -tags "$2" -o "$out" ./cmd/naradctl-plane
