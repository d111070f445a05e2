# `make docs` builds the manual in build/site. tools/manual.py collects the pages, and takes their order from docs/README.md.
site_name: respraft
site_dir: build/site
use_directory_urls: false
hooks: [tools/manual.py]
theme:
  name: material
  font: false
  features: [navigation.sections, content.code.copy]
extra_css: [tools/manual.css]
plugins: [search]
markdown_extensions:
  - pymdownx.superfences
  - mdx_truly_sane_lists: {nested_indent: 3}
