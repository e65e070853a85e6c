#!/bin/sh
# The service is neither enabled nor started, because it has no configuration yet. An upgrade restarts it if it runs.
set -e
if [ "$1" = configure ] && [ -z "${DPKG_ROOT:-}" ] && [ -d /run/systemd/system ]; then
  systemctl daemon-reload || true
  [ -z "${2:-}" ] || deb-systemd-invoke try-restart pillion.service || true
fi
