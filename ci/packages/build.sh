# shellcheck shell=bash
# Part of ci/package: builds the programs and packs them.

# install_tools: installs what the build and the packing need for this processor.
install_tools() {
    has_rust_target "$rust" || rustup target add "$rust"
    debian "binutils-${gnu//_/-}" ca-certificates rpm umoci xz-utils
    [ -z "$emulator" ] || debian qemu-user-static "libc6-$architecture-cross"
    install_zig
    cargo_tool cargo-about 0.9.3 --features cli
    cargo_tool cargo-cyclonedx 0.5.10
}

# build_programs: builds for glibc 2.28 and later (Debian 10, RHEL 8). Zig brings a C compiler and this glibc for every processor, so that
# the machine has no influence. Neither have its paths and its clock, which would otherwise be in the programs. Cargo has a folder of its
# own, because it would fill target/dist, which is named like the profile.
build_programs() {
    local crates=${CARGO_HOME:-$HOME/.cargo}/registry/src package path places=()
    for path in "$crates=/crates" "$PWD=/holdfast" "$work/build=/holdfast/target"; do places+=("--remap-path-prefix=$path"); done
    # In one build, the simulator would add features to the dependencies of the server.
    for package in holdfast holdfast-sim-tools; do
        RUSTFLAGS=${places[*]} CFLAGS="${places[*]/#--remap-path-prefix/-ffile-prefix-map} -Wno-builtin-macro-redefined -D__DATE__=\"\" -D__TIME__=\"\"" \
            cargo-zigbuild zigbuild --locked --profile dist -p "$package" --target "$rust.2.28" --target-dir "$work/build"
    done
}

# Prints the files of the manual and those that its pages link to, each followed by a zero byte.
list_manual() {
    local manual=(README.md ARCHITECTURE.md CHANGELOG.md CONTRIBUTING.md SECURITY.md docs) linked=() page link
    while IFS=: read -r page link; do
        linked+=("$(dirname "$page")/${link:2:-1}")
    done < <(grep -roE --include '*.md' '\]\([^)#:]+[)#]' "${manual[@]}")

    git ls-files -z "${manual[@]}" "${linked[@]}"
}

# stage FOLDER: lays out the tarball in $tree, with the programs in FOLDER. The layout is that of /usr/local.
stage() {
    local program link called sample share=$tree/share
    rm -rf "$tree" "$tree-debug"
    mkdir -p "$tree"/bin "$tree-debug" "$share"/{man/man1,bash-completion/completions,zsh/site-functions,fish/vendor_completions.d,doc/holdfast}
    for program in holdfast holdfastctl holdfastutl holdfast-sim; do
        "$gnu"-objcopy --only-keep-debug --compress-debug-sections "$1/$program" "$tree-debug/$program.debug"
        "$gnu"-objcopy --strip-all "$1/$program" "$tree/bin/$program"
    done
    for program in holdfast holdfastctl holdfastutl; do
        $emulator "$tree/bin/$program" completion man "$share/man/man1"
        link=etcd${program#holdfast}
        ln -s "$program" "$tree/bin/$link"
        ln -s "$program.1" "$share/man/man1/$link.1"
        for called in "$program" "$link"; do
            $emulator "$tree/bin/$called" completion bash > "$share/bash-completion/completions/$called"
            $emulator "$tree/bin/$called" completion zsh > "$share/zsh/site-functions/_$called"
            $emulator "$tree/bin/$called" completion fish > "$share/fish/vendor_completions.d/$called.fish"
        done
    done
    help2man --no-info --name 'simulate clusters and replay incidents' "$emulator $tree/bin/holdfast-sim" \
        > "$share/man/man1/holdfast-sim.1"
    cp LICENSE docs/install/* "$share/doc/holdfast"
    # Log lines and help texts refer to the pages, and these to the other files, such as alert rules and recipes.
    list_manual | xargs -0 cp --parents --no-preserve=mode -t "$share/doc/holdfast"
    for sample in docs/install/*; do ln -sf "../../${sample##*/}" "$share/doc/holdfast/$sample"; done
    cp server/ctl/console/page/vendor/LICENSES "$share/doc/holdfast/LICENSES-OF-DEPENDENCIES-console"
}

# write_notices: writes the licences of all packages in the programs, and their list (SBOM).
write_notices() {
    local notices=$work/$architecture/notices folder licences
    licences=$work/licences-$(cat Cargo.lock deny.toml ci/packages/licences.* | sha256sum | cut -c 1-16)
    mkdir -p "$notices"
    # cargo-about reads the packages of all systems, and a build downloads only those of its own.
    cargo fetch --quiet --locked
    sed -n '/^allow = \[/,/^\]/{s/^allow/accepted/;p}' deny.toml | cat - ci/packages/licences.toml > "$work/about.toml"
    for folder in server sim/tools; do
        [ -s "$licences-${folder%/*}" ] || cargo-about generate --offline --locked --fail --config "$work/about.toml" \
            --manifest-path "$folder/Cargo.toml" --output-file "$licences-${folder%/*}" ci/packages/licences.hbs
    done
    cp "$licences-server" "$notices/LICENSES-OF-DEPENDENCIES"
    cp "$licences-sim" "$notices/LICENSES-OF-DEPENDENCIES-sim"
    cargo-cyclonedx cyclonedx -q --manifest-path server/Cargo.toml --format json --spec-version 1.5 --no-build-deps \
        --target "$rust" --override-filename sbom.cdx
    sed "s#file://$PWD/#file:///#g" server/sbom.cdx.json > "$notices/sbom.cdx.json"
    sed "s#file://$PWD/#file:///#g" sim/tools/sbom.cdx.json > "$notices/sbom-sim.cdx.json"
    # The tool writes one file into each package of the workspace.
    find . -path ./target -prune -o -name sbom.cdx.json -exec rm {} +
}

# archive [OPTION...]: runs tar so that the same files give the same archive.
archive() {
    tar --format=gnu --sort=name --mtime="@$SOURCE_DATE_EPOCH" --owner=0 --group=0 --numeric-owner "$@"
}

pack_tarball() {
    archive -C "$work/$architecture" -c "$name" | gzip -9n > "$dist/$name.tar.gz"
    archive -C "$work/$architecture" -c "$name-debug" | gzip -9n > "$dist/$name-debug.tar.gz"
}

# stage_system ROOT: the same tree below /usr, with a service. The names of etcd's programs are given when it is installed.
stage_system() {
    rm -rf "$1" && mkdir -p "$1"/{etc/default,usr/lib/systemd/system}
    cp -r "$tree"/* "$1/usr"
    find "$1/usr" \( -name 'etcd*' -o -name '_etcd*' \) ! -name etcd.yaml -delete
    find "$1/usr/share/man" -type f -exec gzip -9n {} +
    cp ci/packages/holdfast.service "$1/usr/lib/systemd/system"
    cp ci/packages/holdfast.default "$1/etc/default/holdfast"
}

pack_rpm() {
    local root=$work/$architecture/rpm
    stage_system "$root"
    mkdir -p "$root/usr/share/licenses/holdfast"
    mv "$root"/usr/share/doc/holdfast/LICENSE* "$root/usr/share/licenses/holdfast"
    rpmbuild --quiet -bb --target "$machine" --define "_topdir $root-build" --define "package_version $version" \
        --define "tree $root" --define "day $(date -u -d "@$SOURCE_DATE_EPOCH" '+%a %b %d %Y')" \
        --define "_binary_payload w$xz_level.xzdio" ci/packages/rpm/holdfast.spec > /dev/null
    mv "$root-build/RPMS/$machine/$rpm" "$dist"
}

pack_deb() {
    local root=$work/$architecture/deb size
    stage_system "$root"
    mkdir "$root/DEBIAN"
    mv "$root/usr/share/zsh/site-functions" "$root/usr/share/zsh/vendor-completions"
    rm "$root/usr/share/doc/holdfast/LICENSE" && cp ci/packages/debian/copyright "$root/usr/share/doc/holdfast"
    install -D -m 644 ci/packages/debian/lintian-overrides "$root/usr/share/lintian/overrides/holdfast"
    cp ci/packages/debian/{postinst,prerm,postrm} "$root/DEBIAN"
    echo /etc/default/holdfast > "$root/DEBIAN/conffiles"
    (cd "$root" && find usr -type f -print0 | sort -z | xargs -0 md5sum > DEBIAN/md5sums)
    size=$(find "$root/usr" -type f -printf '%s\n' | awk '{ bytes += $1 } END { print int(bytes / 1024) }')
    sed "s/@VERSION@/$version/; s/@ARCHITECTURE@/$architecture/; s/@SIZE@/$size/" ci/packages/debian/control > "$root/DEBIAN/control"
    dpkg-deb --root-owner-group -Zxz -z"$xz_level" --build "$root" "$dist/$deb" > /dev/null
}

# copy_licences ROOT PACKAGE...: copies the licences of Debian's packages, and says where their sources are.
copy_licences() {
    local package copyright licence
    for package in "${@:2}"; do
        copyright=/usr/share/doc/$package/copyright
        install -D -m 644 "$copyright" "$1$copyright"
        for licence in /usr/share/common-licenses/*; do
            ! grep -qF "$licence" "$copyright" || install -D -m 644 "$licence" "$1$licence"
        done
        dpkg-query -W -f 'https://snapshot.debian.org/package/${source:Package}/${source:Version}/\n' "$package" \
            > "$1/usr/share/doc/$package/source"
    done
}

# pack_image: an image with the programs, the libraries that they load, CA roots, and the licences of all these.
# A second image with the same files is for kubeadm.
pack_image() {
    local root=$work/$architecture/root layer=$work/$architecture/layer.tar library
    rm -rf "$root" && mkdir -p "$root"/{etc/ssl/certs,lib,tmp,usr/local,usr/share/doc,"$(dirname "$loader")",var/lib/etcd}
    cp -r "$tree/bin" "$root/usr/local"
    cp -r "$tree/share/doc/holdfast" "$root/usr/share/doc"
    cp "$libraries/$(basename "$loader")" "$root$loader"
    for library in $("$gnu"-objdump -p "$tree"/bin/holdfast* | awk '$1 == "NEEDED" && $2 !~ /^ld-/ { print $2 }' | sort -u); do
        cp "$libraries/$library" "$root/lib"
    done
    # The bundle of this machine may contain its owner's authorities.
    awk 1 /usr/share/ca-certificates/mozilla/*.crt > "$root/etc/ssl/certs/ca-certificates.crt"
    copy_licences "$root" ca-certificates "libc6${emulator:+-$architecture-cross}"
    printf 'root:x:0:0::/:/\nholdfast:x:65532:65532::/var/lib/etcd:/\n' > "$root/etc/passwd"
    printf 'root:x:0:\nholdfast:x:65532:\n' > "$root/etc/group"
    echo 'hosts: files dns' > "$root/etc/nsswitch.conf"
    chmod 1777 "$root/tmp" && chmod 700 "$root/var/lib/etcd"
    (cd "$root" && archive --exclude=var/lib/etcd -cf "$layer" -- * && archive --owner=65532 --group=65532 -rf "$layer" var/lib/etcd)

    write_image "$layer" "$dist/$name-image.tar" 65532:65532 "holdfast:$version" holdfast:latest
    # kubeadm requires the name `etcd`, chooses the flags by the version in the tag, and creates keys that only root can read.
    write_image "$layer" "$dist/$name-kubeadm-image.tar" 0:0 "holdfast/etcd:${etcd_version#v}-holdfast.$version"
}

# write_image LAYER FILE USER NAME...: writes an OCI layout as an archive, with the list that `docker load` of any version reads.
write_image() {
    local layer=$1 file=$2 user=$3 names=("${@:4}") layout=$work/$architecture/image date
    local image=$layout:${names[0]#*:}
    date=$(date -u -d "@$SOURCE_DATE_EPOCH" +%Y-%m-%dT%H:%M:%SZ)

    rm -rf "$layout"
    umoci init --layout "$layout"
    umoci new --image "$image"
    umoci raw add-layer --image "$image" --history.created "$date" --history.created_by ci/package "$layer"
    umoci config --image "$image" --no-history --created "$date" --os linux --architecture "$architecture" --config.user "$user" \
        --config.env PATH=/usr/local/bin --config.workingdir /var/lib/etcd --config.cmd /usr/local/bin/etcd \
        --config.exposedports 2379/tcp --config.exposedports 2380/tcp --config.volume /var/lib/etcd
    umoci gc --layout "$layout"
    (
        cd "$layout"
        manifest=blobs/sha256/$(jq -r '.manifests[0].digest | ltrimstr("sha256:")' index.json)
        jq --arg names "${names[*]}" '[{
            Config: ("blobs/sha256/" + (.config.digest | ltrimstr("sha256:"))),
            RepoTags: ($names | split(" ")),
            Layers: [.layers[].digest | "blobs/sha256/" + ltrimstr("sha256:")]
        }]' "$manifest" > manifest.json
        archive -cf "$file" -- *
    )
}
