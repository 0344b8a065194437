# Builds the manual as a website, and publishes that of main to the repository's GitHub Pages.
name: website

on:
  push:
    branches: [main]
  pull_request:
  workflow_dispatch:

permissions: {}

# Otherwise an older commit could be published after a newer one.
concurrency: website-${{ github.ref }}

jobs:
  build:
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    permissions:
      contents: read
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - name: Build the website, with the name of the image that release.yml pushes
        run: |
          make docs IMAGE="ghcr.io/${GITHUB_REPOSITORY,,}" \
            SOURCE_URL="$GITHUB_SERVER_URL/$GITHUB_REPOSITORY/blob/$GITHUB_SHA"
      - uses: actions/upload-pages-artifact@fc324d3547104276b827a68afc52ff2a11cc49c9 # v5.0.0
        with:
          path: build/docs/site
      # A workflow's token cannot enable Pages.
      - name: Explain how to enable Pages
        if: github.ref == 'refs/heads/main' && !github.event.repository.has_pages
        run: |
          echo "::notice::The website is not published, because Pages is disabled. Choose GitHub Actions as" \
            "the source in Settings > Pages, and start a new run of this workflow."

  publish:
    if: github.ref == 'refs/heads/main' && github.event.repository.has_pages
    needs: build
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    permissions:
      pages: write
      id-token: write
    environment:
      name: github-pages
      url: ${{ steps.pages.outputs.page_url }}
    steps:
      - id: pages
        uses: actions/deploy-pages@cd2ce8fcbc39b97be8ca5fce6e763baed58fa128 # v5.0.0
