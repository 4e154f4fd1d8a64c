#!/bin/sh
# Creates missing certificates and tokens under the current folder, and renews certificates that
# expire within 90 days. Each host, the command and Prometheus get a folder with only their files.
# To change a token, edit certs/ROLE.token as docs/guide/security.md describes, and run this again
# after each step.
#   HOSTS      the host IDs (default: a b c)
#   NAMESPACE  the Kubernetes namespace, whose DNS names are added to new certificates
#   OWNER      the account that the hosts run under, if this script runs as root
set -eu
umask 077
hosts=${HOSTS:-a b c}
names="--name localhost --name quorate"
if [ -n "${NAMESPACE:-}" ]; then
    for name in quorate 'quorate-{id}-0.quorate-peers'; do
        for suffix in "" ".$NAMESPACE" ".$NAMESPACE.svc" ".$NAMESPACE.svc.cluster.local"; do
            names="$names --name $name$suffix"
        done
    done
fi
mkdir -p $hosts cli prometheus
[ -e certs/ca.key ] || quorate certs init
quorate certs renew --within 90
for role in admin operate application read; do
    [ -e "certs/$role.token" ] || # an empty file means that the role's tokens were revoked
        python -c "import secrets; print(secrets.token_hex(24))" > "certs/$role.token"
done
for id in $hosts; do
    [ -e "certs/$id.key" ] || quorate certs host "$id" $names
    cp certs/ca.pem certs/*.token "$id/"
    cp "certs/$id.pem" "$id/host.pem"
    cp "certs/$id.key" "$id/host.key"
done
# A host accepts every token of a file, but a caller sends one: the first, without its name.
for file in certs/*.token; do
    awk '{ sub(/\r$/, "") } NF && $1 !~ /^#/ { print $1; exit }' "$file" > "cli/${file#certs/}"
done
cp certs/ca.pem cli/
cp certs/ca.pem cli/read.token prometheus/
if [ -n "${OWNER:-}" ]; then
    chown -R "$OWNER" $hosts cli
    chown -R 65534:65534 prometheus # the account of the Prometheus image
fi
