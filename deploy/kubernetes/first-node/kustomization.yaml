# Creates a new cluster with one node. Apply this once, and then apply ../cluster. The pods of ../cluster can only join,
# so a pod that loses its disk cannot create a second cluster.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources: [../cluster]
patches:
  - target: {kind: StatefulSet, name: thaiyyal}
    patch: |
      apiVersion: apps/v1
      kind: StatefulSet
      metadata: {name: thaiyyal}
      spec:
        replicas: 1
        template:
          spec:
            containers:
              - name: node
                env:
                  - {name: THAIYYAL_JOIN, $patch: delete}
                  - {name: THAIYYAL_TOKEN, $patch: delete}
