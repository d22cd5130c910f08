apiVersion: v1
kind: Service
metadata:
  name: thaiyyal
  labels: {app.kubernetes.io/name: thaiyyal-node}
spec:
  clusterIP: None # a name for each pod, since they have identities; the service's own name gives the addresses of all
  publishNotReadyAddresses: true # nodes need each other to become ready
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
  # After a loss of all pods at once no node becomes ready before a second one is there: one by one would wait for ever.
  # Updates go one by one all the same.
  podManagementPolicy: Parallel
  minReadySeconds: 10
  selector:
    matchLabels: {app.kubernetes.io/name: thaiyyal-node, app.kubernetes.io/component: node}
  template:
    metadata:
      labels: {app.kubernetes.io/name: thaiyyal-node, app.kubernetes.io/component: node}
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false # no variables that look like settings
      terminationGracePeriodSeconds: 30 # a stop takes at most THAIYYAL_DRAIN_TIME and 15 s
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      # Two of three on one machine would die together, and with them the cluster. So no machine ever has two, and with
      # fewer machines than replicas a pod waits: docs/operations/kubernetes.md.
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {app.kubernetes.io/name: thaiyyal-node, app.kubernetes.io/component: node}
      topologySpreadConstraints: # over zones as far as there are any with room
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
            - {name: THAIYYAL_RESOURCES, value: cpu=$(THAIYYAL_SLOTS)} # else every processor of the machine
            - {name: THAIYYAL_CLUSTER, value: "[::]:7411"}
            # In full, because the pod's own /etc/hosts has it so: the DNS may not know a new pod yet.
            - {name: THAIYYAL_ADVERTISE, value: $(POD_NAME).thaiyyal.$(POD_NAMESPACE).svc.cluster.local}
            # Whoever answers by that name. A pod that comes back knows who it is, and finds the others at new addresses.
            - {name: THAIYYAL_JOIN, value: "thaiyyal:7411"}
            - {name: THAIYYAL_TOKEN, valueFrom: {secretKeyRef: {name: thaiyyal-join, key: token}}}
          ports:
            - {name: api, containerPort: 7410}
            - {name: cluster, containerPort: 7411}
            - {name: gossip, containerPort: 7411, protocol: UDP}
          startupProbe: # a long log is replayed first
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
          # Steps with `resources` are offered the limit, less what the node needs: request all of it if they run here.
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
  maxUnavailable: 1 # three nodes survive the loss of one
  selector:
    matchLabels: {app.kubernetes.io/name: thaiyyal-node, app.kubernetes.io/component: node}
