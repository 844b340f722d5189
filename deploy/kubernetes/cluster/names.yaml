# Makes namePrefix and nameSuffix apply to the names of Services and StatefulSets in the environment of pods.
nameReference:
  - kind: Service
    fieldSpecs: &environments
      - path: spec/template/spec/containers/env/value
      - path: spec/jobTemplate/spec/template/spec/containers/env/value
  - kind: StatefulSet
    fieldSpecs: *environments
