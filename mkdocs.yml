# Built by `make docs` into build/site.
site_name: quorate
site_dir: build/site
strict: true
extra_css: [site.css]
exclude_docs: /tools/
not_in_nav: /repository/
hooks: [docs/tools/hooks.py]

validation:
  omitted_files: warn
  absolute_links: warn
  unrecognized_links: warn
  anchors: warn

theme:
  name: material
  font: false
  features: [navigation.tabs, navigation.sections, navigation.footer, content.code.copy]
  palette:
    - {media: "(prefers-color-scheme: light)", scheme: default}
    - {media: "(prefers-color-scheme: dark)", scheme: slate}

markdown_extensions:
  - admonition
  - tables
  - toc:
      permalink: true
      # The same anchors as when the pages are read as plain Markdown in a repository browser.
      slugify: !!python/object/apply:pymdownx.slugs.slugify {kwds: {case: lower}}
  - pymdownx.highlight
  - pymdownx.superfences:
      custom_fences:
        - name: mermaid
          class: mermaid
          format: !!python/name:pymdownx.superfences.fence_code_format

plugins:
  - search:
      separator: '[\s\-.,:=()`"/]+'  # so that "put" finds "kv.put(key)"
  - offline  # so that the site and its search also work from the file system
  - mkdocstrings:
      handlers:
        python:
          paths: [.]
          options:
            docstring_style: google
            # tests/readme/test_docstrings.py checks the docstrings, and knows about **options.
            docstring_options: {warnings: false}
            docstring_section_style: list
            filters: []
            group_by_category: false
            separate_signature: true
            show_if_no_docstring: true
            show_root_heading: true
            show_signature_annotations: true
            show_source: false

nav:
  - Home: index.md
  - Guides:
      - Get started:
          - Tutorial: guide/tutorial.md
          - Embedding: guide/embedding.md
          - Web frameworks: guide/web-frameworks.md
          - Testing: guide/testing.md
          - Comparison: guide/comparison.md
      - Coordination and data:
          - Key-value store: guide/key-value-store.md
          - Locks and elections: guide/locks.md
          - Rate limits: guide/rate-limits.md
          - Stores: guide/stores.md
          - Consistency levels: guide/consistency-levels.md
      - Actors and background work:
          - Agents: guide/agents.md
          - Runs (workflows): guide/runs.md
          - Child runs: guide/child-runs.md
          - Queues: guide/queues.md
          - Topics: guide/topics.md
          - Chat: guide/chat.md
      - Deployment:
          - Starting a cluster: guide/cluster.md
          - Compose and Kubernetes: guide/deployment.md
          - Security: guide/security.md
          - Code changes: guide/code-changes.md
          - Upgrades: guide/upgrades.md
      - Operations:
          - Operating over HTTP: guide/http-operations.md
          - Sizing and maintenance: guide/maintenance.md
          - Monitoring: guide/monitoring.md
          - Collecting logs: guide/logs.md
          - Backups: guide/backup.md
          - Failover experiments: guide/experiments.md
      - Integrations:
          - Celery: guide/celery.md
          - LangGraph: guide/langgraph.md
          - OpenAI Agents SDK: guide/openai-agents.md
          - FastMCP: guide/fastmcp.md
  - Reference:
      - General:
          - Errors: reference/errors.md
          - Values and limits: reference/values.md
          - Command line: reference/command-line.md
          - HTTP API: reference/http-api.md
          - Platforms: reference/platforms.md
          - Glossary: reference/glossary.md
      - Processes:
          - Hosts and settings: reference/hosts.md
          - Clients: reference/clients.md
          - Synchronous API: reference/sync-api.md
      - Coordination and data:
          - Key-value store: reference/key-value-store.md
          - Locks and elections: reference/locks.md
          - Rate limits: reference/rate-limits.md
          - Stores: reference/stores.md
          - CRDTs: reference/crdts.md
          - Event logs: reference/event-logs.md
          - Caches: reference/caches.md
      - Actors:
          - Agents: reference/agents.md
          - Placement: reference/agent-placement.md
          - Supervision: reference/supervision.md
          - Chat: reference/chat.md
          - Chat in the browser: reference/chat-web.md
      - Background work:
          - Runs: reference/runs.md
          - Code changes: reference/code-changes.md
          - Queues: reference/queues.md
          - Topics: reference/topics.md
          - Retries: reference/retries.md
          - What a call does: reference/calls.md
      - Operations:
          - Deployment: reference/deployment.md
          - Security: reference/security.md
          - Monitoring: reference/monitoring.md
          - Metrics: reference/metrics.md
          - Tracing: reference/tracing.md
          - Backups: reference/backup.md
          - Disk space: reference/disk-space.md
      - Failures:
          - Durability: reference/durability.md
          - Network partitions: reference/network-partitions.md
          - Slow hosts: reference/slow-hosts.md
          - Overload: reference/overload.md
      - Tests and measurements:
          - Testing: reference/testing.md
          - Experiments: reference/experiments.md
          - Experiments on your own program: reference/own-program.md
          - History checkers: reference/history-checkers.md
          - Benchmarks: reference/benchmarks.md
          - Scaling: reference/scaling.md
      - Integrations:
          - Celery: reference/celery.md
          - LangGraph: reference/langgraph.md
  - Python API:
      - Essentials: api/index.md
      - Hosts and clients: api/hosts.md
      - Key-value store: api/kv.md
      - Locks and elections: api/locks.md
      - Rate limits and circuit breakers: api/rate-limits.md
      - Stores, caches and event logs: api/stores.md
      - CRDTs: api/crdts.md
      - Agents: api/agents.md
      - Runs: api/runs.md
      - Queues: api/queues.md
      - Topics: api/topics.md
      - Members, health and backups: api/operations.md
      - Tracing: api/tracing.md
      - Errors: api/errors.md
      - quorate.sync: api/sync.md
      - quorate.ai: api/ai.md
  - Internals:
      - Design:
          - Architecture: internals/architecture.md
          - Raft: internals/raft.md
          - Formats: internals/formats.md
      - Features:
          - Storage: internals/storage.md
          - Stores: internals/stores.md
          - Agents and runs: internals/agents.md
          - Thresholds of runs: internals/runs.md
          - Queues and topics: internals/queues.md
      - Verification:
          - Chaos tests: internals/chaos-tests.md
          - Simulation: internals/simulation.md
