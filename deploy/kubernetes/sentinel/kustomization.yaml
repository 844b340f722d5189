# See docs/reference/kubernetes.md.
#
#   echo "REDISCLI_AUTH=$(openssl rand -hex 32)" > deploy/kubernetes/sentinel/secret.env
#   kubectl create namespace orders
#   kubectl apply -n orders -k deploy/kubernetes/sentinel
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources: [backup.yaml, pod-names.yaml, rbac.yaml, sentinels.yaml, servers.yaml, services.yaml]
configurations: [names.yaml]
configMapGenerator:
  - name: redis
    files: [server.conf, sentinel.conf, pod.json]
secretGenerator:
  - name: redis
    envs: [secret.env]
    options: {disableNameSuffixHash: true} # running pods apply a new password
images:
  - name: gossamer # built by deploy/Containerfile; put the name of your registry here
    newName: gossamer
    newTag: "0.9.0" # a fixed tag: with `latest` every restart may pull another version
