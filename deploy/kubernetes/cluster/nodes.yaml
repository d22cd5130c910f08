apiVersion: v1
kind: Service
metadata:
  name: thaiyyal
  labels: {app.kubernetes.io/name: thaiyyal-node}
spec:
  clusterIP: None # A headless service gives each pod a stable DNS name. The service's own name resolves to all pods.
  publishNotReadyAddresses: true # Nodes must reach each other before they can become ready.
  selector: {app.kubernetes.io/name: thaiyyal-node, app.kubernetes.io/component: node}
  ports:
    - {name: api, port: 7410, targetPort: api}
    - {name: cluster, port: 7411, targetPort: cluster}
    - {name: gossip, port: 7411, targetPort: gossip, protocol: UDP}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: thaiyyal
  labels: {app.kubernetes.io/name: thaiyyal-node, app.kubernetes.io/component: node}
spec:
  replicas: 3
  serviceName: thaiyyal
  # After all pods are lost, no node becomes ready until a second one runs. Starting them one at a time would therefore
  # wait forever. Rolling updates still replace one pod at a time.
  podManagementPolicy: Parallel
  minReadySeconds: 10
  selector:
    matchLabels: {app.kubernetes.io/name: thaiyyal-node, app.kubernetes.io/component: node}
  template:
    metadata:
      labels: {app.kubernetes.io/name: thaiyyal-node, app.kubernetes.io/component: node}
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false # Service links would add THAIYYAL_* variables that look like node settings.
      terminationGracePeriodSeconds: 30 # Shutdown takes at most THAIYYAL_DRAIN_TIME plus 15 s.
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      # Each voter needs its own machine, because the loss of two voters stops the cluster. With fewer machines than
      # replicas, a pod stays Pending. See docs/operations/kubernetes.md.
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {app.kubernetes.io/name: thaiyyal-node, app.kubernetes.io/component: node}
      topologySpreadConstraints: # Spread the pods across zones where capacity allows.
        - maxSkew: 1
          topologyKey: topology.kubernetes.io/zone
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {app.kubernetes.io/name: thaiyyal-node, app.kubernetes.io/component: node}
      containers:
        - name: node
          image: thaiyyal-node
          args: [start]
          env:
            - {name: POD_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
            - {name: POD_NAMESPACE, valueFrom: {fieldRef: {fieldPath: metadata.namespace}}}
            - {name: THAIYYAL_SLOTS, valueFrom: {resourceFieldRef: {resource: requests.cpu}}}
            # Without this setting, the node would offer all of the machine's CPUs to steps.
            - {name: THAIYYAL_RESOURCES, value: cpu=$(THAIYYAL_SLOTS)}
            - {name: THAIYYAL_CLUSTER, value: "[::]:7411"}
            # The fully qualified name is in the pod's /etc/hosts, so it resolves even before DNS knows a new pod.
            - {name: THAIYYAL_ADVERTISE, value: $(POD_NAME).thaiyyal.$(POD_NAMESPACE).svc.cluster.local}
            # Join through any pod of the service. A restarted pod retains its identity, and uses this name to find the
            # other pods at their new addresses.
            - {name: THAIYYAL_JOIN, value: "thaiyyal:7411"}
            - {name: THAIYYAL_TOKEN, valueFrom: {secretKeyRef: {name: thaiyyal-join, key: token}}}
          ports:
            - {name: api, containerPort: 7410}
            - {name: cluster, containerPort: 7411}
            - {name: gossip, containerPort: 7411, protocol: UDP}
          startupProbe: # Allow time to replay a long Raft log.
            httpGet: {path: /healthz, port: api, scheme: HTTPS}
            periodSeconds: 2
            failureThreshold: 300
          livenessProbe:
            httpGet: {path: /healthz, port: api, scheme: HTTPS}
            periodSeconds: 10
            timeoutSeconds: 5
          readinessProbe:
            httpGet: {path: /readyz, port: api, scheme: HTTPS}
            periodSeconds: 5
            timeoutSeconds: 5
          # The node offers its memory limit, minus its own reserve, to steps that request `resources`. If those steps
          # run on voters, raise the memory request to the limit.
          resources:
            requests: {cpu: "1", memory: 1Gi}
            limits: {memory: 4Gi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /var/lib/thaiyyal}
            - {name: tmp, mountPath: /tmp}
      volumes:
        - {name: tmp, emptyDir: {}}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOncePod]
        resources: {requests: {storage: 20Gi}}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: thaiyyal
spec:
  maxUnavailable: 1 # A three-node cluster survives the loss of one node.
  selector:
    matchLabels: {app.kubernetes.io/name: thaiyyal-node, app.kubernetes.io/component: node}
