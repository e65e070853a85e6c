#!/usr/bin/env bash
# Creates the files of a container image without a shell: the given programs, their libraries, CA certificates, a user
# and an empty /tmp.
#
#   deploy/image-root.sh DIRECTORY PROGRAM…
set -euo pipefail

root=$1
shift
install -d "$root"/{etc/ssl/certs,usr/local/bin}
install -d -m 1777 "$root/tmp"
install -t "$root/usr/local/bin" "$@"

# ldd lists the loader too, at the path that the programs name. It fails for a static program, which needs nothing.
libraries=$(ldd "$@" 2>&1 || true)
if grep 'not found' <<<"$libraries" >&2; then
  echo "error: the program does not run on this image's Debian. Build it there, or with \`make static\`." >&2
  exit 1
fi
{ grep -oE '/[^ ]+\.so[^ ]*' <<<"$libraries" || true; } | sort -u | while read -r library; do
  install -D "$library" "$root$library"
done

install -m 644 /etc/ssl/certs/ca-certificates.crt "$root/etc/ssl/certs/"
echo 'pillion:x:10001:10001::/:/sbin/nologin' >"$root/etc/passwd"
echo 'pillion:x:10001:' >"$root/etc/group"
# Names of other containers come from the hosts file and the engine's DNS.
echo 'hosts: files dns' >"$root/etc/nsswitch.conf"
