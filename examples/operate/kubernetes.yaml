# Three hosts that find each other through one DNS name. The pods of a StatefulSet all mount the
# same secrets, so each host has its own StatefulSet, and no pod can read another host's key.
# Build the Dockerfile, set the image name below, and run this in a private folder:
#   NAMESPACE=default sh PATH/TO/keys.sh
#   for id in a b c; do kubectl create secret generic quorate-$id --from-file $id; done
#   kubectl apply -f PATH/TO/kubernetes.yaml
# Clients connect to https://quorate.default.svc:7501.
# To add host d, run keys.sh with HOSTS=d, create its secret, copy the last StatefulSet, and run:
#   quorate member add d quorate-d-0.quorate-peers.default.svc:7400
# Then raise minAvailable by one.
# To restart or upgrade, apply the change, and then go through the pods one at a time:
#   quorate member ok-to-stop a --wait 300 && kubectl delete pod quorate-a-0
# To restore a backup, see restore.sh.
apiVersion: v1
kind: Service
metadata: {name: quorate-peers}
spec:
  clusterIP: None
  publishNotReadyAddresses: true # hosts must find each other before they become ready
  selector: {app: quorate}
  ports: [{name: peers, port: 7400}]
---
apiVersion: v1
kind: Service
metadata: {name: quorate}
spec:
  selector: {app: quorate}
  ports: [{name: admin, port: 7501}]
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: quorate}
spec:
  # All hosts but one. `maxUnavailable` ignores a StatefulSet that has no pod, so it would allow
  # the eviction of a second host.
  minAvailable: 2
  selector: {matchLabels: {app: quorate}}
---
apiVersion: v1
kind: List
items:
  - apiVersion: apps/v1
    kind: StatefulSet
    metadata: {name: quorate-a}
    spec: &set
      serviceName: quorate-peers
      replicas: 1 # a second replica would have the same host ID
      updateStrategy: {type: OnDelete} # a ready pod does not prove that the next one is safe to stop
      minReadySeconds: 10
      selector: {matchLabels: {app: quorate, host: a}}
      template:
        metadata: {labels: {app: quorate, host: a}}
        spec: &pod
          terminationGracePeriodSeconds: 60 # 5 s of preStop, and a graceful stop of up to 45 s
          automountServiceAccountToken: false
          enableServiceLinks: false
          securityContext:
            runAsNonRoot: true
            fsGroup: 7400
            fsGroupChangePolicy: OnRootMismatch
            seccompProfile: {type: RuntimeDefault}
          topologySpreadConstraints:
            - maxSkew: 1
              topologyKey: kubernetes.io/hostname
              whenUnsatisfiable: ScheduleAnyway
              labelSelector: {matchLabels: {app: quorate}}
          containers:
            - name: host
              image: registry.example/quorate
              env:
                - name: HOST_ID
                  valueFrom: {fieldRef: {fieldPath: "metadata.labels['host']"}}
                - name: NAMESPACE
                  valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
                - name: ADVERTISE # clients learn this name; the pod's IP is not in the certificate
                  value: quorate-$(HOST_ID)-0.quorate-peers.$(NAMESPACE).svc:7400
              args:
                - host
                - --id=$(HOST_ID)
                - --data=/data/host
                - --listen=0.0.0.0:7400
                - --advertise=$(ADVERTISE)
                - --peer=dns:quorate-peers:7400
                - --founders=3
                - --tls-cert=/keys/host.pem
                - --tls-key=/keys/host.key
                - --tls-ca=/keys/ca.pem
                - --admin=0.0.0.0:7501
                - --admin-tls-cert=/keys/host.pem
                - --admin-tls-key=/keys/host.key
                - --admin-token-file=/keys/admin.token
                - --operate-token-file=/keys/operate.token
                - --application-token-file=/keys/application.token
                - --read-token-file=/keys/read.token
                - --log-format=json
              ports:
                - {name: peers, containerPort: 7400}
                - {name: admin, containerPort: 7501}
              lifecycle:
                # The host stops listening at SIGTERM, so the Services must drop the pod first.
                preStop: {exec: {command: [sleep, "5"]}}
              startupProbe:
                httpGet: {path: /livez, port: admin, scheme: HTTPS}
                periodSeconds: 2
                failureThreshold: 150
              livenessProbe:
                httpGet: {path: /livez, port: admin, scheme: HTTPS}
                timeoutSeconds: 5
                failureThreshold: 6
              readinessProbe:
                httpGet: {path: /readyz, port: admin, scheme: HTTPS}
                periodSeconds: 3
                timeoutSeconds: 3
              resources:
                requests: {cpu: 500m, memory: 1Gi}
                limits: {memory: 1Gi}
              securityContext:
                allowPrivilegeEscalation: false
                readOnlyRootFilesystem: true
                capabilities: {drop: [ALL]}
              volumeMounts:
                - {name: data, mountPath: /data}
                - {name: keys, mountPath: /keys, readOnly: true}
          volumes:
            - name: keys
              secret: {secretName: quorate-a, defaultMode: 288} # 0440
      volumeClaimTemplates:
        - metadata: {name: data}
          spec:
            accessModes: [ReadWriteOnce] # use a block device, never NFS or a similar file system
            resources: {requests: {storage: 10Gi}}
  - apiVersion: apps/v1
    kind: StatefulSet
    metadata: {name: quorate-b}
    spec:
      <<: *set
      selector: {matchLabels: {app: quorate, host: b}}
      template:
        metadata: {labels: {app: quorate, host: b}}
        spec:
          <<: *pod
          volumes: [{name: keys, secret: {secretName: quorate-b, defaultMode: 288}}]
  - apiVersion: apps/v1
    kind: StatefulSet
    metadata: {name: quorate-c}
    spec:
      <<: *set
      selector: {matchLabels: {app: quorate, host: c}}
      template:
        metadata: {labels: {app: quorate, host: c}}
        spec:
          <<: *pod
          volumes: [{name: keys, secret: {secretName: quorate-c, defaultMode: 288}}]
