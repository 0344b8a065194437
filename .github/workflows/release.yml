# Publishes a release when its tag is pushed. After all tests pass, it pushes the image, publishes the files
# that refer to the image, and finally pushes the chart. The image and the chart are signed with the identity of
# this workflow, which is why their jobs have `id-token: write`.
# A manual run is a rehearsal: it runs the same tests and builds, and publishes nothing.
name: release

on:
  push:
    tags: ["v*"]
  workflow_dispatch:

permissions: {}

jobs:
  test:
    uses: ./.github/workflows/test.yml
    permissions:
      contents: read

  # Includes the tests that need root or Kubernetes, which the job above skips. A full run skips the steps
  # `fresh` and `image` on main, so they are requested by name. `make image` fails if the image cannot be built
  # here, whereas the step `image` alone would then skip its tests.
  ci:
    uses: ./.github/workflows/privileged.yml
    with:
      command: CI_ALL_CASES=1 .ci/run && make image && .ci/run fresh image
    permissions:
      contents: read

  image:
    needs: [test, ci]
    runs-on: ubuntu-24.04
    # The arm64 image is built under emulation, which is slow.
    timeout-minutes: 120
    permissions:
      contents: read
      packages: write
      id-token: write
    outputs:
      image: ${{ steps.name.outputs.image }}
      tag: ${{ steps.name.outputs.tag }}
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - name: Check the tag, and name the image
        id: name
        run: |
          version=$(python3 -B -c 'import weaveipam; print(weaveipam.__version__)')
          if [ "$GITHUB_REF_TYPE" = tag ] && [ "$GITHUB_REF_NAME" != "v$version" ]; then
            echo "::error::The tag is $GITHUB_REF_NAME, but weaveipam/__init__.py has the version $version." \
              "Change the version, or push the tag v$version."
            exit 1
          fi
          python3 -B -m tools.release.version --check
          echo "image=ghcr.io/${GITHUB_REPOSITORY,,}:$version" >> "$GITHUB_OUTPUT"
          echo "tag=v$version" >> "$GITHUB_OUTPUT"
      - uses: docker/setup-qemu-action@96fe6ef7f33517b61c61be40b68a1882f3264fb8 # v4.2.0
        with:
          platforms: arm64
      - uses: docker/setup-buildx-action@37fe631027851001ddb9b187196cc803df7f5f0e # v4.3.0
      - uses: docker/login-action@4907a6ddec9925e35a0a9e82d7399ccc52663121 # v4.1.0
        with:
          registry: ghcr.io
          username: ${{ github.actor }}
          password: ${{ secrets.GITHUB_TOKEN }}
      - uses: sigstore/cosign-installer@881c63bd87e38389154debd8331404ce7ca8a3ab # v4.1.4
      - uses: docker/build-push-action@53b7df96c91f9c12dcc8a07bcb9ccacbed38856a # v7.3.0
        id: build
        with:
          context: .
          file: deploy/Dockerfile
          platforms: linux/amd64,linux/arm64
          push: ${{ github.event_name == 'push' }}
          sbom: true
          tags: ${{ steps.name.outputs.image }}
          labels: |
            org.opencontainers.image.source=${{ github.server_url }}/${{ github.repository }}
            org.opencontainers.image.revision=${{ github.sha }}
            org.opencontainers.image.version=${{ steps.name.outputs.tag }}
      - name: Sign the image
        if: github.event_name == 'push'
        env:
          IMAGE: ${{ steps.name.outputs.image }}@${{ steps.build.outputs.digest }}
        run: cosign sign --yes "$IMAGE"

  files:
    needs: image
    # Python, Helm, kubectl and gh are preinstalled on this runner.
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    permissions:
      contents: write
    env:
      IMAGE: ${{ needs.image.outputs.image }}
      TAG: ${{ needs.image.outputs.tag }}
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - name: Build the files
        run: |
          downloads="$GITHUB_SERVER_URL/$GITHUB_REPOSITORY/releases/download/$TAG"
          sources="$GITHUB_SERVER_URL/$GITHUB_REPOSITORY/blob/$GITHUB_SHA"
          make release IMAGE="$IMAGE" DOWNLOAD_URL="$downloads" SOURCE_URL="$sources"
      - name: Run the demo of the wheel
        run: make demo WHEEL=1 ARGS=--loopback
      - name: Keep the files of a rehearsal
        if: github.event_name != 'push'
        uses: actions/upload-artifact@bbbca2ddaa5d8feaa63e36b76fdaad77386f024f # v7.0.0
        with:
          name: dist
          path: dist
          retention-days: 7
      - name: Publish the files
        if: github.event_name == 'push'
        env:
          GH_TOKEN: ${{ secrets.GITHUB_TOKEN }}
        run: |
          changes="$GITHUB_SERVER_URL/$GITHUB_REPOSITORY/blob/$TAG/CHANGELOG.md"
          gh release create "$TAG" dist/* --repo "$GITHUB_REPOSITORY" \
            --title "weaveipam $TAG" --notes "The image is \`$IMAGE\`. [What is new]($changes)"

  chart:
    if: github.event_name == 'push'
    needs: files
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    permissions:
      contents: read
      packages: write
      id-token: write
    steps:
      - uses: sigstore/cosign-installer@881c63bd87e38389154debd8331404ce7ca8a3ab # v4.1.4
      # The chart goes under `charts/`, because its name and tag would otherwise collide with the image's.
      - name: Push and sign the chart of the release
        shell: bash # for `pipefail`
        env:
          GH_TOKEN: ${{ secrets.GITHUB_TOKEN }}
        run: |
          chart="weaveipam-${GITHUB_REF_NAME#v}.tgz"
          gh release download "$GITHUB_REF_NAME" --repo "$GITHUB_REPOSITORY" --pattern "$chart"
          helm registry login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<< "$GH_TOKEN"
          cosign login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<< "$GH_TOKEN"
          charts="ghcr.io/${GITHUB_REPOSITORY_OWNER,,}/charts"
          helm push "$chart" "oci://$charts" 2>&1 | tee pushed.txt
          cosign sign --yes "$charts/weaveipam@$(sed -n 's/^Digest: //p' pushed.txt)"
