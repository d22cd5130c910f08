# The documentation site: `make docs` writes it to build/site, where index.html opens without a server.
# It is built from the pages in docs/ as they are; docs/hooks.py has what MkDocs needs beside them.
site_name: Thaiyyal Node
site_description: A durable workflow engine with a visual editor, which runs as one program with no database or broker.
docs_dir: docs
site_dir: build/site
exclude_docs: |
  hooks.py
  search_query.js
hooks: [docs/hooks.py]

nav: # An entry without a title uses the first heading of its page.
  - Home: index.md
  - Get started:
      - tutorial.md
      - installing.md
      - get-started/first-cluster.md
      - examples.md
  - Guides:
      - how-to/README.md
      - Build workflows:
          - how-to/pay-once.md
          - how-to/approval.md
          - guides/approval-reminders.md
          - how-to/fan-out.md
          - how-to/files.md
          - how-to/database.md
          - guides/step-resources.md
      - Triggers:
          - how-to/schedule.md
          - guides/webhooks.md
          - guides/failure-notifications.md
      - Templates:
          - templates.md
          - guides/update-from-template.md
          - guides/publish-templates.md
          - guides/template-catalogues.md
      - Test and release:
          - how-to/test-a-workflow.md
          - guides/editor-testing.md
          - how-to/try-a-change.md
          - replay.md
          - guides/canary-release.md
          - how-to/release-code.md
      - Debug:
          - how-to/why-it-waits.md
          - how-to/find-a-wrong-value.md
          - debugging.md
          - guides/fork-an-execution.md
          - breakpoints.md
          - editor.md
          - bundles.md
      - Analyze and optimize:
          - analytics.md
          - guides/slow-workflows.md
          - guides/slos.md
          - guides/process-mining.md
          - how-to/query-elsewhere.md
          - optimizer.md
          - guides/automatic-optimization.md
          - predictions.md
      - Cost:
          - cost.md
          - guides/budgets.md
          - guides/right-sizing.md
      - Web console:
          - guides/console-debugging.md
          - guides/console-workflows.md
          - guides/console-administration.md
      - Migrate:
          - importing.md
          - migration.md
  # docs/hooks.py finds these two sections by name, and needs them at the top level.
  - Features: [features/README.md] # and every other page in that folder, by docs/hooks.py
  - Packages: [packages/README.md] # and the README of each, by docs/hooks.py
  - Concepts:
      - concepts/executions.md
      - concepts/guarantees.md
      - concepts/idempotency.md
      - concepts/versions.md
      - concepts/tenants.md
      - failures.md
      - scaling.md
      - comparison.md
      - concepts/glossary.md
  - Operations:
      - operations.md
      - operations/production-checklist.md
      - operations/high-availability.md
      - operations/sizing.md
      - operations/networking.md
      - operations/reverse-proxy.md
      - operations/systemd.md
      - operations/docker.md
      - operations/kubernetes.md
      - operations/adding-nodes.md
      - operations/removing-nodes.md
      - operations/upgrades.md
      - operations/backpressure.md
      - operations/clocks.md
      - operations/data-directory.md
      - operations/analytics-storage.md
      - operations/resource-limits.md
      - operations/spot-nodes.md
      - observability.md
      - runbooks.md
      - regions.md
      - operations/multi-region-deployment.md
      - what-if.md
  - Security and compliance:
      - security.md
      - security/sso.md
      - security/rbac.md
      - security/step-permissions.md
      - security/encryption-at-rest.md
      - security/access-reviews.md
      - how-to/four-eyes.md
      - how-to/hand-out-data.md
      - how-to/erase-a-person.md
      - how-to/hold-data.md
      - how-to/check-an-audit-log.md
      - audit-format.md
      - threat-model.md
      - asvs.md
      - reporting.md
  - Reference:
      - Workflow language:
          - language.md
          - reference/language/workflow-definition.md
          - reference/language/execution-order.md
          - reference/language/expressions.md
          - reference/language/functions.md
          - reference/language/step-types.md
          - reference/language/error-handling.md
          - reference/language/loops.md
          - reference/language/waits.md
          - reference/language/shared-state.md
          - reference/language/http-requests.md
          - reference/language/parse-and-format.md
          - reference/language/analytics-step.md
          - reference/language/facts.md
          - reference/language/policies.md
          - reference/language/retries.md
          - reference/language/concurrency.md
          - reference/language/placement.md
          - reference/language/hedging.md
          - reference/language/data-classes.md
          - reference/language/python-steps.md
          - reference/language/package-steps.md
          - reference/language/version-1.md
      - cli.md
      - api.md
      - openapi.md
      - graphql.md
      - client.md
      - configuration.md
      - reference/installation.md
      - Authoring:
          - reference/console.md
          - reference/editor.md
          - reference/workflow-validation.md
          - reference/git.md
          - reference/template-format.md
      - Triggers, approvals and integrations:
          - reference/schedules.md
          - reference/triggers.md
          - reference/approvals.md
          - reference/connections.md
          - reference/package-runtime.md
      - Testing and releases:
          - reference/test-runs.md
          - reference/sample-files.md
          - reference/replay.md
          - reference/canary-analysis.md
          - reference/migrations.md
      - Debugging:
          - reference/time-travel.md
          - reference/breakpoints.md
          - reference/debug-bundles.md
      - Analytics:
          - reference/analytics-tables.md
          - reference/optimization-rules.md
      - Security:
          - reference/permissions.md
          - reference/access-rules.md
          - reference/change-requests.md
          - reference/secret-stores.md
          - reference/audit-log.md
          - reference/compliance-checks.md
      - Limits:
          - limits.md
          - reference/limits/node.md
          - reference/limits/api.md
          - reference/limits/graphql.md
          - reference/limits/python-client.md
          - reference/limits/coordinator.md
          - reference/limits/state.md
          - reference/limits/workers.md
          - reference/limits/payloads.md
          - reference/limits/observability.md
          - reference/limits/access.md
          - reference/limits/secrets.md
          - reference/limits/approvals.md
          - reference/limits/integrations.md
          - reference/limits/authoring.md
          - reference/limits/templates.md
          - reference/limits/debugging.md
          - reference/limits/replay.md
          - reference/limits/bundles.md
          - reference/limits/analytics.md
          - reference/limits/cost.md
          - reference/limits/optimization.md
          - reference/limits/predictions.md
          - reference/limits/membership.md
          - reference/limits/network.md
          - reference/limits/raft.md
          - reference/limits/regions.md
      - metrics.md
      - compatibility.md
      - reference/old-names.md
      - changelog.md
  - Internals:
      - architecture.md
      - raft.md
      - gossip.md
      - verification.md
      - benchmarks.md
      - Architecture decision records:
          - adr/README.md
      - contributing.md

not_in_nav: /adr/0*.md

validation: # with --strict, each of these fails the build
  nav: {omitted_files: warn, not_found: warn, absolute_links: warn}
  links: {not_found: warn, anchors: warn, absolute_links: warn, unrecognized_links: warn}

theme:
  name: material
  font: false # nothing is loaded from elsewhere
  logo: assets/icon.svg
  favicon: assets/icon.svg
  features: [navigation.tabs, navigation.sections, navigation.indexes, navigation.top, navigation.footer, content.code.copy, search.highlight, toc.follow]
  palette:
    - {media: "(prefers-color-scheme: light)", scheme: default, primary: custom, accent: custom, toggle: {icon: material/weather-night, name: Dark}}
    - {media: "(prefers-color-scheme: dark)", scheme: slate, primary: custom, accent: custom, toggle: {icon: material/weather-sunny, name: Light}}

extra_css: [assets/site.css]
extra:
  generator: false
  polyfills: [assets/iframe-worker.js] # lets the search work without a server

plugins:
  - search: # docs/search_query.js prepares queries for this index.
      separator: '&#?\w+;|[\s\-/.,:;!?()\[\]{}"''`=*+~^|]+'
      pipeline: [stopWordFilter, stemmer]
      fields: {title: {boost: 3}} # With the default of 1000, one common word in a title outranks every other match.
  - offline

markdown_extensions:
  - admonition
  - md_in_html
  - pymdownx.details
  - pymdownx.highlight: {guess_lang: false}
  - pymdownx.superfences:
      custom_fences:
        - {name: mermaid, class: mermaid, format: !!python/name:pymdownx.superfences.fence_code_format }
  - pymdownx.tabbed: {alternate_style: true}
  - tables
  - toc:
      permalink: true
      toc_depth: 3
      slugify: !!python/object/apply:pymdownx.slugs.slugify {kwds: {case: lower}} # as GitHub makes them
