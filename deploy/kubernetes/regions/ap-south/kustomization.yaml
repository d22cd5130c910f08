# Runs the witness, which is the fifth voter. It runs no steps and needs no master key, but it needs as much disk space
# as the other voters.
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
            nodeSelector: {topology.kubernetes.io/region: ap-south} # Change this to match your machines' label.
            containers:
              - name: node
                env:
                  - {name: THAIYYAL_REGION, value: ap-south}
                  - {name: THAIYYAL_ROLE, value: witness}
                  - {name: THAIYYAL_SLOTS, $patch: delete}
                  - {name: THAIYYAL_RESOURCES, $patch: delete}
                # Like every voter, a witness applies the whole Raft log and holds all live executions in memory.
                resources:
                  requests: {cpu: 500m, memory: 512Mi}
