# The witness: the fifth vote. It runs nothing, and needs no master key; its disk is as big as a voter's.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: thaiyyal-ap-south
resources: [../site]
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
            nodeSelector: {topology.kubernetes.io/region: ap-south} # as your machines are labelled
            containers:
              - name: node
                env:
                  - {name: THAIYYAL_REGION, value: ap-south}
                  - {name: THAIYYAL_ROLE, value: witness}
                  - {name: THAIYYAL_SLOTS, $patch: delete}
                  - {name: THAIYYAL_RESOURCES, $patch: delete}
                resources: # it applies every entry and has all live executions in memory, as each voter does
                  requests: {cpu: 500m, memory: 512Mi}
