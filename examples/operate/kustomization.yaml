resources: [kubernetes.yaml]
