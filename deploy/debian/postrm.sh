#!/bin/sh
# Purging also disables the service. The data in /var/lib/pillion is never deleted.
set -e
if [ "$1" = purge ]; then
  rm -f "${DPKG_ROOT:-}/etc/systemd/system/multi-user.target.wants/pillion.service"
fi
if [ -z "${DPKG_ROOT:-}" ] && [ -d /run/systemd/system ]; then
  systemctl daemon-reload || true
fi
