# ../workers, able to put steps behind walls (docs/security/sandbox.md). Needs Kubernetes 1.33 with user namespaces, and
# deploy/seccomp/walls.json on each machine as /var/lib/kubelet/seccomp/thaiyyal/walls.json.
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
            hostUsers: false # without it no pod may have /proc unmasked
            securityContext:
              seccompProfile: {type: Localhost, localhostProfile: thaiyyal/walls.json}
              appArmorProfile: {type: Unconfined} # the runtime's own forbids every mount
            containers:
              - name: worker
                securityContext:
                  procMount: Unmasked # under a masked one the kernel mounts no other /proc for a wall
