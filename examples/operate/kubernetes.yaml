# Three hosts that find each other through one DNS name.
# Build the Dockerfile, set the image name below, and run:
#   quorate certs init
#   quorate certs host quorate-0 quorate-1 quorate-2 --name quorate --name '{id}.quorate-peers'
#   mkdir -m 700 keys && cp certs/ca.pem certs/quorate-* keys/
#   for role in admin operate read; do openssl rand -hex 24 > keys/$role.token; done
#   kubectl create secret generic quorate --from-file keys
#   kubectl apply -f kubernetes.yaml
# Clients in the namespace connect to https://quorate:7501. Every pod can read all hosts' keys.
# To add a host, add a certificate for quorate-3 to the secret, increase replicas by one, and run:
#   quorate member add quorate-3 quorate-3.quorate-peers:7400
# To restart or upgrade, apply the change, and then go through the pods one at a time:
#   quorate member ok-to-stop quorate-0 --wait 300 && kubectl delete pod quorate-0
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
  maxUnavailable: 1
  selector: {matchLabels: {app: quorate}}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: quorate}
spec:
  serviceName: quorate-peers
  replicas: 3 # must equal the founders setting at the first start
  podManagementPolicy: Parallel
  updateStrategy: {type: OnDelete} # a ready pod does not prove that the next one is safe to stop
  minReadySeconds: 10
  selector: {matchLabels: {app: quorate}}
  template:
    metadata: {labels: {app: quorate}}
    spec:
      terminationGracePeriodSeconds: 60 # allows time to move agents to other hosts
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
            - name: ID
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
          args:
            - host
            - --id=$(ID)
            - --data=/data/host
            - --listen=0.0.0.0:7400
            - --peer=dns:quorate-peers:7400
            - --founders=3
            - --tls-cert=/keys/$(ID).pem
            - --tls-key=/keys/$(ID).key
            - --tls-ca=/keys/ca.pem
            - --admin=0.0.0.0:7501
            - --admin-tls-cert=/keys/$(ID).pem
            - --admin-tls-key=/keys/$(ID).key
            - --admin-token-file=/keys/admin.token
            - --operate-token-file=/keys/operate.token
            - --read-token-file=/keys/read.token
            - --log-format=json
          ports:
            - {name: peers, containerPort: 7400}
            - {name: admin, containerPort: 7501}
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
          secret: {secretName: quorate, defaultMode: 288} # 0440
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        resources: {requests: {storage: 10Gi}}
