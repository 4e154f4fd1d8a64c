# Built by `make docs` into build/site. Neither the build nor the pages use the network.
site_name: quorate
site_dir: build/site
strict: true
use_directory_urls: false  # so that the site also opens from the file system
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
  features: [navigation.tabs, navigation.footer, content.code.copy]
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
  - search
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
  - Home:
      - index.md
      - comparison.md
  - Tutorial: tutorial.md
  - How-to guides:
      - web.md
      - langgraph.md
      - celery.md
      - openai-agents.md
      - key-value.md
      - consistency.md
      - testing.md
      - experiments.md
      - deploying.md
      - operate.md
      - upgrades.md
      - backup.md
      - security.md
      - monitoring.md
      - disk-space.md
  - Concepts:
      - cluster.md
      - clients.md
      - sync.md
      - group.md
      - coordination.md
      - guards.md
      - stores.md
      - crdts.md
      - events.md
      - caches.md
      - agents.md
      - agent-operations.md
      - supervision.md
      - runs.md
      - queues.md
      - topics.md
      - attempts.md
      - chat.md
      - chat-web.md
      - partitions.md
      - slow-hosts.md
      - overload.md
      - tracing.md
  - Reference:
      - Python API:
          - Hosts and clients: api/hosts.md
          - Keys, locks and coordination: api/kv.md
          - Stores, caches and event logs: api/stores.md
          - Agents: api/agents.md
          - Runs: api/runs.md
          - Queues and topics: api/queues.md
          - Errors: api/errors.md
          - quorate.sync: api/sync.md
          - quorate.ai: api/ai.md
      - command.md
      - http-api.md
      - errors.md
      - values.md
      - benchmarks.md
      - scaling.md
      - platforms.md
      - glossary.md
  - Internals:
      - architecture.md
      - raft.md
      - storage.md
      - formats.md
      - chaos.md
      - virtual-time.md
      - histories.md
