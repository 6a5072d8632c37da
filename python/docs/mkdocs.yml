# `build_site.py` collects the pages, and runs MkDocs with this file.
site_name: Lineate
docs_dir: ../../target/site-pages
site_dir: ../../target/site
use_directory_urls: false
theme:
  name: material
  font: false
  features: [content.code.copy, navigation.footer, search.highlight]
  palette:
    - {media: "(prefers-color-scheme: light)", scheme: default}
    - {media: "(prefers-color-scheme: dark)", scheme: slate}
extra_css: [assets/manual.css]
extra_javascript: [assets/search.js]
extra: {polyfills: [assets/iframe-worker.js]}
plugins: [search, offline]
markdown_extensions:
  - pymdownx.highlight: {pygments_lang_class: true}
  - pymdownx.superfences
  # The anchors of GitHub, so that links work in the checkout, too.
  - toc: {permalink: true, toc_depth: 3, slugify: !!python/object/apply:pymdownx.slugs.slugify {kwds: {case: lower}}}
validation: {omitted_files: warn, unrecognized_links: warn, anchors: warn}
not_in_nav: |
  /design/
  /formats/
  /files/
nav:
  - Overview: README.md
  - From CSV to a monitored model: [start/install.md, training-sets.md, start/models.md, start/serving.md, monitoring.md]
  - Quickstarts: [integrate/python.md, start/cli.md, start/feast.md]
  - Concepts: [data-model.md, time.md, guarantees.md, known-limits.md]
  - Build features: [definitions.md, files.md, streaming.md, windows.md, derived-views.md, on-demand.md, python-features.md, preview.md, recipes.md, related-tables.md, events.md]
  - Change and remove data: [backfill.md, undo.md, removing-data.md]
  - Sources: [sources.md, kafka.md, changes.md, postgresql.md, warehouses.md, delta-sources.md, mirrors.md, replay.md]
  - Train and serve: [targets.md, leaks.md, models/spark.md]
  - Monitor: [rules.md, checks.md, models/gates.md, console.md]
  - Audit: [audit/lineage.md, audit/predictions.md, audit/evidence.md, audit/reads.md, report.md, erasing.md]
  - Integrate: [sql.md, integrate/protocols.md, integrate/exports.md, integrate/tools.md]
  - Operate: [operate/server.md, operate/access.md, operate/sign-in.md, operate/cluster.md, operate/kubernetes.md, operate/backup.md, upgrading.md, operate/sizing.md, operate/runbook.md]
  - Reference:
      - reference/commands.md
      - reference/definitions.md
      - reference/settings.md
      - reference/python.md
      - types.md
      - expressions.md
      - reference/errors.md
      - reference/limits.md
      - reference/metrics.md
      - reference/platforms.md
      - Features:
          - reference/apply.md
          - reference/time.md
          - reference/leaks.md
          - reference/files.md
          - reference/windows.md
          - reference/derived-views.md
          - reference/expressions.md
          - reference/backfill.md
          - reference/undo.md
      - Sources:
          - reference/sources.md
          - reference/kafka.md
          - reference/postgresql.md
          - reference/delta-sources.md
          - reference/mirrors.md
          - reference/replay.md
      - Monitoring:
          - reference/monitoring.md
          - reference/rules.md
          - reference/console.md
      - reference/erasure.md
      - reference/sql.md
      - reference/revisions.md
      - gRPC: files/proto/contents.md
      - glossary.md
      - files/CHANGELOG.md
  - Contributors' book:
      - contributors.md
      - files/ARCHITECTURE.md
      - files/CONTRIBUTING.md
      - Design: design/contents.md
      - Formats: formats/contents.md
      - testing.md
