#!/bin/sh
# Stops the hosts of kubernetes.yaml, and starts them again with the data of a backup:
#   NAMESPACE=shop sh restore.sh shop.backup [further options of `quorate restore`]
# Apply the manifests first, because they create the volumes. This machine needs quorate, kubectl,
# and room for a copy of the data for each host. If a step fails, run the script again.
# The former data stays on each volume as /data/before-restore-TIME until you delete it.
#   HOSTS      the host IDs (default: a b c)
#   NAMESPACE  the Kubernetes namespace
set -eu
umask 077
hosts=${HOSTS:-a b c}
: "${NAMESPACE:?set it to the namespace of the hosts}" "${1:?give the backup file}"
kube() { kubectl -n "$NAMESPACE" "$@"; }
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

# One command must create all folders. It also verifies the file before any host is stopped.
sets=
for id in $hosts; do
    set -- "$@" --peer "$id=quorate-$id-0.quorate-peers.$NAMESPACE.svc:7400"
    sets="$sets quorate-$id"
done
set -- "$@" --data
for id in $hosts; do
    set -- "$@" "$work/$id"
done
quorate restore "$@" > /dev/null

kube scale statefulset $sets --replicas=0
for id in $hosts; do
    kube delete pod "quorate-$id-0" quorate-restore --ignore-not-found # waits until they have ended
done
for id in $hosts; do
    image=$(kube get statefulset "quorate-$id" -o 'jsonpath={.spec.template.spec.containers[0].image}')
    kube create -f - <<EOF
apiVersion: v1
kind: Pod
metadata: {name: quorate-restore}
spec:
  terminationGracePeriodSeconds: 1
  automountServiceAccountToken: false
  securityContext:
    runAsNonRoot: true
    fsGroup: 7400
    fsGroupChangePolicy: OnRootMismatch
    seccompProfile: {type: RuntimeDefault}
  containers:
    - name: copy
      image: "$image"
      command: [sleep, infinity]
      securityContext: {allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}}
      volumeMounts: [{name: data, mountPath: /data}]
  volumes: [{name: data, persistentVolumeClaim: {claimName: data-quorate-$id-0}}]
EOF
    kube wait --for=condition=Ready pod/quorate-restore --timeout=10m
    tar -C "$work/$id" -czf "$work/data.tgz" .
    # The folder gets its name only when it is complete and on disk.
    kube exec -i quorate-restore -- sh -ec '
        cd /data
        rm -rf restoring
        mkdir -m 700 restoring
        tar -C restoring -xzf -
        sync -f .
        if [ -e host ]; then mv host "before-restore-$(date +%s)"; fi
        mv restoring host' < "$work/data.tgz"
    kube delete pod quorate-restore
done
kube scale statefulset $sets --replicas=1
