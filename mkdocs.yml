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
  features: [navigation.tabs, navigation.sections, navigation.footer, content.code.copy, search.highlight]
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
  - Get started:
      - Contents: README.md
      - Why Myelin: repository/about.md
      - Concepts: concepts.md
      - Quick start: guides/quick-start.md
      - guides/install.md
      - walkthrough.md
      - Come from nats-server:
          - differences.md
          - guides/migrate.md
  - Build applications:
      - guides/applications.md
      - guides/recipes.md
      - guides/connect.md
      - Process work:
          - guides/work-queue.md
          - guides/jobs.md
          - guides/tenants.md
          - guides/ordered-work.md
          - Dead letters and ordering keys: reference/consumers.md
          - reference/key-rules.md
          - reference/job-requests.md
          - Replay and discard dead letters: reference/replay.md
          - reference/autoscaler.md
          - guides/autoscaling-mqtt.md
      - Protocols:
          - guides/websocket.md
          - guides/mqtt.md
          - guides/tracing.md
      - Authenticate:
          - guides/accounts.md
          - guides/authentication.md
          - guides/jwt.md
          - guides/auth-callout.md
          - guides/oidc.md
  - Operate:
      - guides/production.md
      - Fix a problem:
          - guides/troubleshooting.md
          - guides/runbooks.md
          - reference/errors.md
          - guides/set-aside.md
      - Run:
          - guides/jetstream-cluster.md
          - guides/upgrade.md
          - guides/backup.md
          - guides/monitoring.md
          - guides/console.md
      - Set up:
          - guides/sizing.md
          - security.md
          - guides/tls.md
          - guides/external-access.md
          - guides/network.md
          - guides/pods.md
          - guides/platforms.md
          - guides/gitops.md
      - Connect sites:
          - guides/leafnodes.md
          - guides/gateways.md
          - guides/super-cluster.md
          - guides/multi-cluster.md
  - Reference:
      - Server:
          - reference/options.md
          - Example files: repository/docs/examples/config.md
          - reference/limits.md
          - reference/metrics.md
          - reference/health.md
          - durability.md
          - benchmarks.md
          - Permissions by path: reference/permissions.md
          - Verified publisher: reference/verified-publisher.md
          - reference/direct-gets.md
          - reference/backup.md
          - reference/commands.md
          - myelin backup: reference/backup-cli.md
          - myelin migrate: reference/migrate.md
      - Releases:
          - Changelog: repository/changelog.md
      - Kubernetes:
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
  - Internals:
      - architecture.md
      - replication.md
      - reference/storage.md
      - reference/histories.md
      - decisions/README.md
      - testing.md
      - Contributing: repository/contributing.md
