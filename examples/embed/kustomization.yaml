# Runs service.py in place of `quorate host`. Set the image, create the secrets as
# ../operate/kubernetes.yaml describes, and run: kubectl apply -k .
resources: [../operate, shop.yaml]
images:
  - {name: registry.example/quorate, newName: registry.example/shop, newTag: "1"}
patches:
  - target: {kind: StatefulSet}
    patch: |
      apiVersion: apps/v1
      kind: StatefulSet
      metadata: {name: any}
      spec:
        template:
          spec:
            containers:
              - name: host
                command: [python, /app/service.py]
                args: []
                env: # HOST_ID and ADVERTISE are already set
                  - {name: PEERS, value: "dns:quorate-peers:7400"}
                  - {name: KEYS, value: /keys}
                  - {name: DATA, value: /data/host}
                  - {name: HTTP, value: "0.0.0.0:8080"}
                # Unlike /readyz, this keeps serving the last configuration without a quorum.
                readinessProbe: {httpGet: null, tcpSocket: {port: 8080}}
