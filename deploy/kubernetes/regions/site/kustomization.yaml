# What the three sites of one cluster have in common; apply those. Each has a namespace of its own, so that a pod's name
# is the same everywhere, whether they are one Kubernetes cluster or three: docs/operations/multi-region-deployment.md.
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
                  # Of every site: a pod comes back also while the first one is lost.
                  - name: THAIYYAL_JOIN
                    value: "thaiyyal.thaiyyal-eu-west.svc.cluster.local:7411,\
                      thaiyyal.thaiyyal-us-east.svc.cluster.local:7411,\
                      thaiyyal.thaiyyal-ap-south.svc.cluster.local:7411"
  - target: {kind: NetworkPolicy, name: thaiyyal}
    patch: |
      # Pods of another Kubernetes cluster have no labels here: add an `ipBlock` with the pods' network of each.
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
