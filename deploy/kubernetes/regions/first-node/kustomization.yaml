# Creates a new cluster with one node in eu-west. Apply this once, and then apply the overlays of all three regions.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources: [../eu-west]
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
