# Zensical's settings. deploy/gen-site.py adds the navigation.
site_name: pyswarm
docs_dir: pages
site_dir: site
validation: false # tests/unit/tooling/test_pages.py checks the links
plugins: [search, offline]
theme:
  font: false # any font would be loaded from Google
  logo: icon.svg
  favicon: icon.svg
  features: [content.code.copy, navigation.footer, navigation.indexes]
  palette:
    - {media: "(prefers-color-scheme: light)", scheme: default}
    - {media: "(prefers-color-scheme: dark)", scheme: slate}
extra_css: [tables.css]
extra:
  # deploy/gen-site.py writes this script. Without a script of this name, Zensical would load one from the internet.
  polyfills: [iframe-worker.js]
markdown_extensions:
  - toc:
      permalink: true
      slugify: !!python/object/apply:pymdownx.slugs.slugify {kwds: {case: lower}} # GitHub's anchors
