# shellcheck shell=bash
# Part of ci/package: packs the lab for each language. ci/packages/check-lab checks the files.

# copy_lab LANGUAGE FOLDER: copies the sources to $work/lab/FOLDER, and enters it.
copy_lab() {
    rm -rf "$work/lab/$2" && mkdir -p "$work/lab/$2"
    git -C "lab/$1" ls-files | tar -C "lab/$1" -cT - | tar -C "$work/lab/$2" -x
    cp LICENSE "$work/lab/$2"
    cd "$work/lab/$2" || exit
}

pack_wheel() (
    copy_lab python python
    cp "$tree/bin/holdfast" holdfast_lab
    cp "$tree"/share/doc/holdfast/LICENSES-* .
    "$python" -m hatchling build --target wheel
    mv "dist/$("$python" -m wheel tags --platform-tag "manylinux_2_28_$machine" dist/*.whl)" "$dist"
)

pack_npm() (
    local tsc=$PWD/server/ctl/console/node_modules/.bin/tsc project=$PWD/lab/javascript
    copy_lab javascript javascript
    "$tsc" --project "$project" --emitDeclarationOnly --outDir .
    npm pack --silent --pack-destination "$dist" > /dev/null
)

pack_go() (
    copy_lab go holdfast-lab
    archive -C .. -c holdfast-lab | gzip -9n > "$dist/holdfast-lab-$version-go.tar.gz"
)

pack_jar() (
    copy_lab java java
    install -D -m 644 LICENSE src/main/resources/META-INF/LICENSE
    mvn --batch-mode --quiet package "-Dproject.build.outputTimestamp=$SOURCE_DATE_EPOCH"
    cp target/*.jar "$dist"
)

pack_crate() {
    cargo package --quiet --no-verify --allow-dirty --exclude-lockfile -p holdfast-lab --target-dir "$work/lab/rust"
    cp "$work/lab/rust/package/holdfast-lab-$version.crate" "$dist"
}
