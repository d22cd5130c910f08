# The shared base of the three region overlays. Apply the overlays, not this folder. Each region has its own namespace,
# so pods have the same DNS names whether you use one Kubernetes cluster or three. See
# docs/operations/multi-region-deployment.md.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources: [../../cluster]
patches:
  - target: {kind: StatefulSet, name: thaiyyal}
    patch: |
      apiVersion: apps/v1
      kind: StatefulSet
      metadata: {name: thaiyyal}
      spec:
        replicas: 2
        template:
          spec:
            containers:
              - name: node
                env:
                  - {name: THAIYYAL_VOTERS, value: "5"}
                  # All regions are listed, so that a pod can rejoin while the first region is down.
                  - name: THAIYYAL_JOIN
                    value: "thaiyyal.thaiyyal-eu-west.svc.cluster.local:7411,\
                      thaiyyal.thaiyyal-us-east.svc.cluster.local:7411,\
                      thaiyyal.thaiyyal-ap-south.svc.cluster.local:7411"
  - target: {kind: NetworkPolicy, name: thaiyyal}
    patch: |
      # Selectors do not match pods in other Kubernetes clusters. Add an `ipBlock` for each cluster's pod network.
      - op: add
        path: /spec/ingress/0/from/-
        value:
          namespaceSelector:
            matchExpressions:
              - key: kubernetes.io/metadata.name
                operator: In
                values: [thaiyyal-eu-west, thaiyyal-us-east, thaiyyal-ap-south]
          podSelector:
            matchLabels: {app.kubernetes.io/name: thaiyyal-node}
