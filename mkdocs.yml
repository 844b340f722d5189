# Read by Zensical: `make docs`. The pages load nothing from other hosts.
site_name: Gossamer
site_dir: build/site
use_directory_urls: false  # the links also work without a web server
theme:
  font: false
  features: [navigation.sections, navigation.footer, content.code.copy, search.highlight]
plugins: [search, meta]  # design/.meta.yml keeps those pages out of the search
extra_css: [manual.css]
extra_javascript: [manual.js]
markdown_extensions:  # only what GitHub renders too; the defaults give ~, ^, $ and :name: a meaning
  - sane_lists
  - toc: {permalink: true}
  - pymdownx.highlight: {pygments_lang_class: true}
  - pymdownx.superfences
nav:
  - Home: index.md
  - Start:
      - Installation: installation.md
      - Tutorial: tutorial.md
      - Limitations: limitations.md
  - Guides:
      - Test with pytest: guides/testing.md
      - Secure a server: guides/security.md
      - Size a server's memory: guides/memory.md
      - Keep and back up your data: guides/backups.md
      - Survive the loss of a machine: guides/high-availability.md
      - Survive the loss of a site: guides/standby.md
      - Upgrade: guides/upgrade.md
      - Find out why it is slow or failing: guides/slow.md
      - Move from Redis or Valkey: guides/migrating.md
  - Recovery: recovery.md
  - Reference:
      - Python:
          - Testing: reference/testing.md
          - Embedding: reference/embedding.md
          - API reference: reference/api.md
      - Server:
          - Configuration: reference/configuration.md
          - Compression: reference/compression.md
          - Persistence: reference/persistence.md
          - Replication: reference/replication.md
          - Groups: reference/groups.md
          - Durability: reference/durability.md
          - Copies: reference/copies.md
          - Sentinel: reference/sentinel.md
          - Cluster: reference/cluster.md
          - Access control: reference/acl.md
          - TLS: reference/tls.md
          - Deployment: reference/deployment.md
          - Kubernetes: reference/kubernetes.md
          - From Bitnami: reference/bitnami.md
      - Modules:
          - Overview: reference/modules.md
          - JSON: reference/json.md
          - Search: reference/search.md
          - Aggregation: reference/aggregation.md
          - Suggestions, highlighting and geoshapes: reference/search-aids.md
          - Vector search: reference/vector-search.md
          - Hybrid search: reference/hybrid-search.md
          - Search in a cluster: reference/cluster-search.md
          - Vector sets: reference/vector-sets.md
          - Probabilistic types: reference/probabilistic.md
          - Time series: reference/time-series.md
      - Tools:
          - Connecting: reference/connecting.md
          - Shell: reference/cli.md
          - Cluster tool: reference/operations.md
          - Administration: reference/administration.md
          - Monitoring: reference/monitoring.md
          - Kinds of findings: reference/findings.md
          - Browsing data: reference/browse.md
          - RDB analysis: reference/rdb.md
          - Backups: reference/backups.md
          - Data safety: reference/data-safety.md
          - Backup stores: reference/stores.md
          - Restore and compare: reference/restore.md
          - Live copy and import: reference/migrating.md
          - Standby site: reference/standby.md
          - Write protection: reference/write-protection.md
      - Errors that clients see: reference/errors.md
      - Supported commands: reference/commands.md
      - Compatibility: reference/compatibility.md
      - Platforms: reference/platforms.md
      - Benchmarks: benchmarks.md
      - Stability: stability.md
      - Upgrade notes: upgrade-notes.md
  - Design:
      - Adding a command or release: design/commands.md
      - Adding a value type: design/value-types.md
      - Compiled code: design/conventions.md
      - The build: design/build.md
      - Borrowed internals: design/internals.md
      - Requests that wait: design/waits.md
      - Deferred work: design/deferred-work.md
      - Persistence: design/persistence.md
      - Replication: design/replication.md
      - Quorum durability: design/quorum.md
      - The self-electing group: design/group.md
      - Sentinel: design/sentinel.md
      - Cluster: design/cluster.md
      - Join agent: design/joining.md
      - Pods: design/pods.md
      - Search: design/search.md
      - Toolbox: design/toolbox.md
      - The test suite: design/suite.md
      - The tools' simulator: design/tool-simulator.md
      - The simulated year of backups: design/backup-simulator.md
      - Backup format: design/backup-format.md
      - Test kit: design/testing.md
