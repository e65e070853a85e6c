#!/bin/sh
# Stops the service before the package is removed.
set -e
if [ "$1" = remove ] && [ -z "${DPKG_ROOT:-}" ] && [ -d /run/systemd/system ]; then
  deb-systemd-invoke stop pillion.service || true
fi
