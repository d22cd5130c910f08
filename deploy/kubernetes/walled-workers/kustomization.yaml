# Extends ../workers so that steps can run in the sandbox (docs/security/sandbox.md). This needs Kubernetes 1.33 with
# user namespaces. Copy deploy/seccomp/walls.json to /var/lib/kubelet/seccomp/thaiyyal/walls.json on each machine.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources: [../workers]
patches:
  - target: {kind: Deployment, name: thaiyyal-worker}
    patch: |
      apiVersion: apps/v1
      kind: Deployment
      metadata: {name: thaiyyal-worker}
      spec:
        template:
          spec:
            hostUsers: false # Kubernetes requires this for `procMount: Unmasked`.
            securityContext:
              seccompProfile: {type: Localhost, localhostProfile: thaiyyal/walls.json}
              appArmorProfile: {type: Unconfined} # The runtime's default profile forbids all mounts.
            containers:
              - name: worker
                securityContext:
                  procMount: Unmasked # The sandbox cannot mount its own /proc if the pod's /proc is masked.
