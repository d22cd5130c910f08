# The documentation site: `make docs` writes it to build/site, where index.html opens without a server.
# It is built from the pages in docs/ as they are; docs/hooks.py has what MkDocs needs beside them.
site_name: Thaiyyal Node
site_description: Runs workflows on a cluster that loses nothing when machines die, with nothing else to install.
docs_dir: docs
site_dir: build/site
exclude_docs: hooks.py
hooks: [docs/hooks.py]

nav:
  - Start here: index.md
  - Tutorial: tutorial.md
  - Installing: installing.md
  - How-to guides:
      - how-to/README.md
      - Workflows:
          - Call a payment API once: how-to/pay-once.md
          - Wait for an approval: how-to/approval.md
          - Have a second person agree: how-to/four-eyes.md
          - Erase a person: how-to/erase-a-person.md
          - Hold data: how-to/hold-data.md
          - Work through a list: how-to/fan-out.md
          - Log in with a form, and pass a file on: how-to/files.md
          - Connect a step to a database: how-to/database.md
          - Repeat and schedule: how-to/schedule.md
          - Hand out a person's data: how-to/hand-out-data.md
          - Test a workflow: how-to/test-a-workflow.md
          - Try a change before you release it: how-to/try-a-change.md
          - Release changed Python code: how-to/release-code.md
          - Find out why something waits: how-to/why-it-waits.md
          - Find where a wrong value came from: how-to/find-a-wrong-value.md
          - Fourteen examples: examples.md
      - Clusters:
          - Running a cluster: operations.md
          - Observability: observability.md
          - Runbooks of the alerts: runbooks.md
          - Query the tables elsewhere: how-to/query-elsewhere.md
          - Check an audit log as an auditor: how-to/check-an-audit-log.md
      - Move here from the Thaiyyal server: migration.md
      - Import from other engines: importing.md
  - Features: [features/README.md] # and every other page in that folder, by docs/hooks.py
  - Packages: [packages/README.md] # and the README of each, by docs/hooks.py
  - Reference:
      - The workflow language: language.md
      - The command: cli.md
      - The Python client: client.md
      - Settings: configuration.md
      - Limits: limits.md
      - HTTP API: api.md
      - HTTP API, route by route: openapi.md
      - GraphQL: graphql.md
      - Regions: regions.md
      - Analytics: analytics.md
      - Resources and cost: cost.md
      - Suggestions: optimizing.md
      - What if: what-if.md
      - Predictions: predictions.md
      - Stepping through an execution: debugging.md
      - Replay: replay.md
      - Bundles: bundles.md
      - Breakpoints: breakpoints.md
      - Debugging in your editor: editor.md
      - Templates and catalogues: templates.md
      - Metrics: metrics.md
      - Differences from the original engine: compatibility.md
      - Changes: changelog.md
  - Explanation:
      - Architecture: architecture.md
      - What breaks, and what follows: failures.md
      - The format of an audit archive: audit-format.md
      - How it is verified: verification.md
      - Security: security.md
      - Threat model: threat-model.md
      - OWASP ASVS: asvs.md
      - The replicated log: raft.md
      - Membership: gossip.md
      - Measurements: benchmarks.md
      - Past one Raft group: scaling.md
      - Compared with others: comparison.md
      - Decisions:
          - adr/README.md
      - Contributing: contributing.md
      - Reporting vulnerabilities: reporting.md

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
  - search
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
