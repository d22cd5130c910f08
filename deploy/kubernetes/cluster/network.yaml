# Restricts inbound traffic to the nodes. Outbound traffic is open, because `http` steps call external services.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: thaiyyal
spec:
  podSelector:
    matchLabels: {app.kubernetes.io/name: thaiyyal-node}
  policyTypes: [Ingress]
  ingress:
    - from: # Voters and workers.
        - podSelector:
            matchLabels: {app.kubernetes.io/name: thaiyyal-node}
      ports:
        - {port: cluster, protocol: TCP}
        - {port: gossip, protocol: UDP}
        - {port: api, protocol: TCP}
    - from: # API clients: pods with this label in any namespace, KEDA, and Prometheus.
        - namespaceSelector: {}
          podSelector:
            matchLabels: {thaiyyal-client: "true"}
        - namespaceSelector:
            matchLabels: {kubernetes.io/metadata.name: keda}
        - namespaceSelector:
            matchLabels: {kubernetes.io/metadata.name: monitoring}
      ports:
        - {port: api, protocol: TCP}
