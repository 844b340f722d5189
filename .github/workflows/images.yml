# The images and the Helm chart, on request and for each release. Only a release's tag publishes them, in the repository's own
# container registry: OWNER/gossamer:VERSION, OWNER/charts/gossamer, and for each emulated release a drop-in image, such as
# OWNER/gossamer:VERSION-redis-8.8. The tag redis-8.8 follows the latest version.
name: images

on:
  workflow_dispatch:
  push:
    tags: ["v*"]

permissions:
  contents: read

env:
  REGISTRY: ghcr.io

jobs:
  tests:
    uses: ./.github/workflows/tests.yml

  image:
    needs: tests
    runs-on: ${{ matrix.machine }}
    strategy:
      matrix:
        include:
          - {machine: ubuntu-24.04, architecture: amd64}
          - {machine: ubuntu-24.04-arm, architecture: arm64}
    steps:
      - uses: actions/checkout@v6
      - run: docker build -t gossamer:${{ matrix.architecture }} -f deploy/Containerfile .
      - name: Check the version, and that the server answers
        run: |
          version=$(sed -n 's/^appVersion: "\(.*\)"$/\1/p' deploy/helm/gossamer/Chart.yaml)
          test "$GITHUB_REF_TYPE" != tag || test "$GITHUB_REF_NAME" = "v$version"
          docker run -d --name server gossamer:${{ matrix.architecture }}
          test "$(docker exec server python -c 'import gossamer; print(gossamer.__version__)')" = "$version"
          timeout 60 sh -c 'until docker exec server gossamer cli ping | grep -q PONG; do sleep 1; done'
      - name: Build the drop-in images, and check that each answers a neighbour
        run: |
          releases=$(docker exec server python -c 'from gossamer.base.compat import COMPATS; print(*COMPATS)')
          for release in $releases; do
            line=${release/:/-}
            image=gossamer:$line-${{ matrix.architecture }}
            docker build -t "$image" --target drop-in --build-arg "COMPAT=$release" -f deploy/Containerfile .
            docker run -d --name "$line" "$image"
            address=$(docker inspect --format '{{range .NetworkSettings.Networks}}{{.IPAddress}}{{end}}' "$line")
            timeout 60 sh -c "until docker exec server gossamer cli -h $address config get compat | grep -qx $release; do sleep 1; done"
            echo "$line" >> lines.txt
          done
      - run: docker save -o image-${{ matrix.architecture }}.tar gossamer:${{ matrix.architecture }} $(sed 's/.*/gossamer:&-${{ matrix.architecture }}/' lines.txt)
      - uses: actions/upload-artifact@v7
        with:
          name: image-${{ matrix.architecture }}
          path: image-*.tar

  publish:
    if: github.event_name == 'push'
    needs: image
    runs-on: ubuntu-24.04
    environment: release
    permissions:
      contents: read
      packages: write
    env:
      TOKEN: ${{ github.token }}
    steps:
      - uses: actions/checkout@v6
        with:
          fetch-depth: 0 # the release step looks up the commit of the proof
      - uses: actions/setup-python@v6
        with:
          python-version-file: .python-version
      - run: python -m buildtools.release "$GITHUB_SERVER_URL/$GITHUB_REPOSITORY" "$GITHUB_REF_NAME"
      - uses: azure/setup-helm@v5
      - uses: actions/download-artifact@v8
        with:
          pattern: image-*
          merge-multiple: true
      - run: echo "OWNER=${GITHUB_REPOSITORY_OWNER,,}" >> "$GITHUB_ENV"
      - name: Publish the image
        run: |
          image=$REGISTRY/$OWNER/gossamer:${GITHUB_REF_NAME#v}
          echo "$TOKEN" | docker login "$REGISTRY" --username "$GITHUB_ACTOR" --password-stdin
          for architecture in amd64 arm64; do
            docker load -i image-$architecture.tar
            docker tag gossamer:$architecture "$image-$architecture"
            docker push "$image-$architecture"
          done
          docker buildx imagetools create -t "$image" "$image-amd64" "$image-arm64"
      - name: Publish the drop-in images
        run: |
          repository=$REGISTRY/$OWNER/gossamer
          lines=$(docker images gossamer --format '{{.Tag}}' | sed -n 's/-amd64$//p')
          test -n "$lines"
          for line in $lines; do
            image=$repository:${GITHUB_REF_NAME#v}-$line
            for architecture in amd64 arm64; do
              docker tag "gossamer:$line-$architecture" "$image-$architecture"
              docker push "$image-$architecture"
            done
            docker buildx imagetools create -t "$image" -t "$repository:$line" "$image-amd64" "$image-arm64"
          done
      - name: Publish the chart, with that image as its default
        run: |
          sed -i "s|^  repository: .*|  repository: $REGISTRY/$OWNER/gossamer|" deploy/helm/gossamer/values.yaml
          helm template redis deploy/helm/gossamer > rendered.yaml
          grep -qF "$REGISTRY/$OWNER/gossamer:${GITHUB_REF_NAME#v}" rendered.yaml
          helm package deploy/helm/gossamer
          echo "$TOKEN" | helm registry login "$REGISTRY" --username "$GITHUB_ACTOR" --password-stdin
          helm push gossamer-*.tgz "oci://$REGISTRY/$OWNER/charts"
