#!/usr/bin/env bash
# Lints the Helm chart, checks that it refuses invalid values, and validates its output and deploy/kubernetes against
# the Kubernetes schema, strictly: a misspelt field is an error. Needs helm, python3 with venv and a package index, but
# no cluster.
set -euo pipefail
cd "$(dirname "$0")/../.."
chart=deploy/helm/pillion

if ! command -v helm >/dev/null; then
  echo "helm is not on PATH. Install it as https://helm.sh/docs/intro/install/ describes, or install the package" \
    "kubernetes-helm from conda-forge." >&2
  exit 1
fi

directory=$(mktemp -d)
trap 'rm -rf "$directory"' EXIT

# accepts NAME HELM-ARGUMENTS…
accepts() {
  helm lint --quiet --strict "$chart" "${@:2}"
  helm template shop "$chart" "${@:2}" >"$directory/$1.yaml"
}

# refuses PART-OF-THE-MESSAGE VALUES [HELM-ARGUMENTS…]
refuses() {
  local output
  if output=$(helm template shop "$chart" --set "$2" "${@:3}" 2>&1) || [[ $output != *"$1"* ]]; then
    printf 'The chart should refuse %s and mention "%s", but helm printed:\n%s\n' "${*:2}" "$1" "$output" >&2
    exit 1
  fi
}

accepts single-node
grep -q 'CLIENT:SASL_SSL' "$directory/single-node.yaml"
grep -q 'kind: Secret' "$directory/single-node.yaml"
refuses 'remove listener.security.protocol.map' 'generateSecurity=true,settings.listener\.security\.protocol\.map=CLIENT:PLAINTEXT'
accepts two-members --set replicas=2,cluster.secret=arbiter
accepts every-value --values tests/kubernetes/values.yaml
# Helm reads the numbers of a values file as floats, and would print this one as 1.073741824e+09.
grep -q '"log.retention.bytes" = 1073741824$' "$directory/every-value.yaml"
grep -q '"backup.restore" = "if-empty"$' "$directory/every-value.yaml"
grep -q 'topology.kubernetes.io/zone' "$directory/two-members.yaml"
grep -q 'kind: NetworkPolicy' "$directory/two-members.yaml"

refuses replicas replicas=4,cluster.secret=arbiter
refuses replicaCount replicaCount=3
refuses 'Set cluster.secret' replicas=3
refuses order-db connectors.order-db.secret=order
refuses zoneSpread zoneSpread=always
refuses secret connectors.order.key=url
refuses 'escape its dots' settings.num.partitions=6
refuses 'Put the URL in a Secret' 'settings.connector\.order\.postgres\.url=postgresql://db/order'
refuses 'manages node.id' 'settings.node\.id=1'

project=tests/kubernetes/project.toml

# refuses_line PART-OF-THE-MESSAGE FIRST-LINE-OF-THE-PROJECT
refuses_line() {
  refuses "$1" envSecret=shop --set-file config=<(cat - "$project" <<<"$2")
}

accepts project --set-file config=$project --set envSecret=shop
grep -q 'args: \[run\]' "$directory/project.yaml"
grep -q '^ *\[subscription.orders\]$' "$directory/project.yaml"
accepts project-without-secret --set-file config=$project
accepts project-and-values --set-file config=$project --values tests/kubernetes/values.yaml --set backup.url=,backup.claim=
grep -q '"min.insync.replicas" = 2$' "$directory/project-and-values.yaml"
# Pillion refuses a key that is set twice.
[[ $(grep -c 'on\.error' "$directory/project-and-values.yaml") == 1 ]]

sed $'1s/^/\xef\xbb\xbf/; s/$/\r/' $project >"$directory/windows.toml"
accepts windows --set-file "config=$directory/windows.toml" --set envSecret=shop
# Each rendering has new keys and a new password.
without_secrets() { grep -Ev '^  (ca.crt|tls.crt|tls.key|password|users.txt):' "$directory/$1.yaml"; }
cmp <(without_secrets project) <(without_secrets windows)

cat - $project >"$directory/variables.toml" <<'TOML'
# helm install pillion --set envSecret=shop
postgres.url = "postgresql://relay:${env:PASSWORD}@db:5432/orders"
sasl.password = "${env:PASSWORD}"
sasl.scram.users = ["a=${env:A}", "b=${env:B}"]
ui.metrics.listen = "0.0.0.0:9181"
TOML
accepts variables --set-file "config=$directory/variables.toml" --set envSecret=shop

refuses --set-file config=pillion.toml
refuses 'no settings' config=
refuses 'on.error differs' 'envSecret=shop,settings.on\.error=skip' --set-file config=$project
refuses 'backup.url differs' envSecret=shop,backup.url=s3://other --set-file config=$project
refuses_line ConfigMap 'postgres.url = "postgresql://relay:hunter2@db/orders"'
refuses_line ConfigMap '# postgres.url = "postgresql://relay:hunter2@db/orders"'
refuses_line ConfigMap 'postgres.url = "postgresql://db/orders?password=hunter2"'
refuses_line ConfigMap 'database = { "password" = """hunter2""" }'
refuses_line ConfigMap 'sasl.scram.users = "admin=hunter2"'
refuses_line 'manages listeners' 'listeners = "SASL_SSL://0.0.0.0:9092"'
refuses 'manages cluster.postgres' cluster.secret=arbiter --set-file config=<(cat - $project <<<'cluster.postgres = "postgresql://db/set"')
refuses 'backup.claim is mounted' backup.claim=backups --set-file config=$project
refuses 'both in config and in connectors' connectors.orders.secret=other --set-file config=$project

python3 -m venv "$directory/python"
# It carries the schemas of each release of Kubernetes.
"$directory/python/bin/pip" --quiet install kubernetes-validate==1.37.0
# The oldest release with native sidecars on by default, and the newest one that version knows.
for version in 1.29 1.37; do
  "$directory/python/bin/kubernetes-validate" --strict --kubernetes-version "$version" \
    deploy/kubernetes/*.yaml "$directory"/*.yaml
done
