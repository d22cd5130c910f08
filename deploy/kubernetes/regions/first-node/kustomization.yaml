# Once in the life of a cluster: one node in the first site, which founds it. Then ../eu-west and the others.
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
