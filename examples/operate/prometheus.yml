# Put alerts.yml next to this file, and the cluster's ca.pem and read.token into /keys. That
# file must hold one token and no name, as keys.sh writes it into its folder prometheus.
global:
  scrape_interval: 15s
  evaluation_interval: 15s
rule_files: [alerts.yml]
scrape_configs:
  - job_name: quorate
    scheme: https
    # Every host's certificate has the name quorate, so a target can be any name or IP address.
    tls_config: {ca_file: /keys/ca.pem, server_name: quorate}
    authorization: {credentials_file: /keys/read.token}
    static_configs:
      # In Kubernetes, use quorate-a-0.quorate-peers.NAMESPACE.svc:7501 and so on.
      - targets: ["a:7501", "b:7501", "c:7501"]
