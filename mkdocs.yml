# The manual as a site: `make docs`. Pages under repository/ come from testing/site/hooks.py.
site_name: Myelin
site_description: A NATS-compatible message broker with a Kubernetes operator
site_dir: target/site
hooks: [testing/site/hooks.py]
exclude_docs: /examples/
not_in_nav: |
  /decisions/0*.md

validation:
  omitted_files: warn
  absolute_links: warn
  unrecognized_links: warn
  anchors: warn

theme:
  name: material
  font: false
  features: [navigation.tabs, navigation.footer, content.code.copy, search.highlight]
  palette:
    - { media: "(prefers-color-scheme: light)", scheme: default }
    - { media: "(prefers-color-scheme: dark)", scheme: slate }
extra_css: [site.css]

plugins:
  - search:
      # Also split at dots and slashes, so that a part of a field or a subject finds it. Option names stay whole.
      separator: '[\s\-.,:;/()\[\]`"]+'

markdown_extensions:
  - tables
  - md_in_html
  - toc:
      permalink: true
      # The same anchors as on GitHub.
      slugify: !!python/object/apply:pymdownx.slugs.slugify { kwds: { case: lower } }
  - pymdownx.highlight
  - pymdownx.tasklist
  - pymdownx.superfences:
      custom_fences:
        - { name: mermaid, class: mermaid, format: !!python/name:pymdownx.superfences.fence_code_format "" }

nav:
  - For users:
      - Contents: README.md
      - Get started:
          - Why Myelin: repository/about.md
          - concepts.md
          - Quick start: guides/quick-start.md
          - guides/install.md
          - guides/connect.md
          - walkthrough.md
      - Write applications:
          - guides/applications.md
          - guides/recipes.md
          - guides/websocket.md
          - guides/mqtt.md
          - guides/autoscaling-mqtt.md
          - guides/tracing.md
      - Build a job system:
          - guides/work-queue.md
          - guides/jobs.md
          - guides/tenants.md
          - guides/ordered-work.md
          - reference/key-rules.md
          - reference/job-requests.md
          - reference/replay.md
          - reference/autoscaler.md
      - Control access:
          - security.md
          - guides/accounts.md
          - guides/authentication.md
          - guides/jwt.md
          - guides/auth-callout.md
          - guides/oidc.md
          - guides/tls.md
      - Go to production:
          - guides/production.md
          - guides/sizing.md
          - guides/external-access.md
          - guides/network.md
          - guides/pods.md
          - guides/platforms.md
          - guides/gitops.md
      - Run a cluster:
          - guides/monitoring.md
          - guides/console.md
          - guides/jetstream-cluster.md
          - guides/backup.md
          - guides/upgrade.md
          - Changelog: repository/changelog.md
      - Fix a problem:
          - guides/symptoms.md
          - guides/runbooks.md
          - guides/troubleshooting.md
          - reference/errors.md
          - guides/set-aside.md
      - Connect sites:
          - guides/leafnodes.md
          - guides/gateways.md
          - guides/super-cluster.md
          - guides/multi-cluster.md
      - Come from nats-server:
          - differences.md
          - guides/migrate.md
      - Server reference:
          - reference/options.md
          - Example files: repository/docs/examples/config.md
          - reference/limits.md
          - reference/metrics.md
          - Permissions by path: reference/permissions.md
          - Verified publisher: reference/verified-publisher.md
          - reference/commands.md
          - myelin backup: reference/backup-cli.md
          - myelin migrate: reference/migrate.md
      - JetStream reference:
          - durability.md
          - Consumer options: reference/consumers.md
          - reference/health.md
          - reference/direct-gets.md
          - reference/histories.md
          - reference/backup.md
      - Kubernetes reference:
          - reference/streams.md
          - reference/annotations.md
          - Chart values: repository/charts/operator/about.md
          - CRDs:
              - NatsCluster: reference/crds/natscluster.md
              - NatsAccount: reference/crds/natsaccount.md
              - NatsUser: reference/crds/natsuser.md
              - NatsAutoscaler: reference/crds/natsautoscaler.md
              - NatsBackup: reference/crds/natsbackup.md
              - NatsRestore: reference/crds/natsrestore.md
              - Stream: reference/crds/stream.md
              - Consumer: reference/crds/consumer.md
              - KeyValue: reference/crds/keyvalue.md
              - ObjectStore: reference/crds/objectstore.md
              - Account: reference/crds/account.md
  - For contributors:
      - Contributing: repository/contributing.md
      - architecture.md
      - replication.md
      - reference/storage.md
      - testing.md
      - benchmarks.md
      - decisions/README.md
