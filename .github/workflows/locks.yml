# Opens a pull request that upgrades the Python packages in requirements/. Dependabot cannot do this, because
# the lock files constrain each other, and only `make lock` knows how to generate them.
name: locks

on:
  schedule:
    - cron: "41 4 1 * *"
  workflow_dispatch:

permissions: {}

jobs:
  upgrade:
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    permissions:
      contents: write
      pull-requests: write
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      # This job can write to the repository, so it must not run the build scripts of unreviewed packages.
      - run: make lock ARGS="--upgrade --no-build"
      - name: Open a pull request
        env:
          GH_TOKEN: ${{ secrets.GITHUB_TOKEN }}
          # A new branch never overwrites the fixes that somebody has added to an earlier pull request.
          BRANCH: locks/${{ github.run_number }}-${{ github.run_attempt }}
        run: |
          changes=$(git diff requirements | sed -nE 's/^\+([a-z0-9._-]+)==([^ ]+).*/- \1 \2/p' | sort -u)
          if [ -z "$changes" ]; then
            echo "All packages are up to date."
            exit
          fi
          title="Upgrade the locked packages"
          git config user.name "github-actions[bot]"
          git config user.email "41898282+github-actions[bot]@users.noreply.github.com"
          git commit --message "$title" --message "$changes" requirements
          gh auth setup-git
          git push origin "HEAD:refs/heads/$BRANCH"
          gh pr create --base "$GITHUB_REF_NAME" --head "$BRANCH" --title "$title" --body "$changes"
