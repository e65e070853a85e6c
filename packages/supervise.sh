#!/bin/sh
# Runs a pillion on a temporary data directory until standard input has a line or closes, then removes both.
# The Python and Node.js launchers start it in a new session, so it outlives a test runner that is killed.
#
#   supervise.sh PROGRAM ARGUMENT…        The exit code is the program's.

directory=$(mktemp -d "${TMPDIR:-/tmp}/pillion-test.XXXXXX") || exit
# Under root, PostgreSQL runs as another user.
chmod 711 "$directory"

# Unlike `pillion dev`, a broker would use the backups and the replica set of a project in the current folder.
if [ "$2" = broker ]; then
  export PILLION_CONFIG=/dev/null
fi

PILLION_LOG_FORMAT=${PILLION_LOG_FORMAT:-human} "$@" --data-dir "$directory" </dev/null &
program=$!
# The launcher sees the program's exit as the end of standard output.
exec >/dev/null
trap '' TERM
read -r _

# The process group's ID cannot have been reused, unlike that of a program that exited early.
kill -s TERM -- "-$$"
polls=0
while kill -0 "$program" 2>/dev/null; do
  polls=$((polls + 1))
  if [ "$polls" -eq 1500 ]; then
    echo "pillion did not stop within 30 seconds, and is killed" >&2
    kill -s KILL "$program"
    break
  fi
  sleep 0.02
done
wait "$program"
code=$?
rm -rf -- "$directory"
exit "$code"
