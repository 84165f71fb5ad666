//! The files of the page. They are part of the program, as they were written.

macro_rules! files {
    ($($path:literal),* $(,)?) => {
        &[$(($path, include_str!(concat!("../../console/page/", $path)))),*]
    };
}

const FILES: &[(&str, &str)] = files![
    "index.html",
    "console.css",
    "icon.svg",
    "ask.js",
    "cluster.js",
    "formats.js",
    "incidents.js",
    "keys.js",
    "lab.js",
    "leases.js",
    "main.js",
    "parts.js",
    "plots.js",
    "prefix.js",
    "restore.js",
    "time.js",
    "tree.js",
    "users.js",
    "value.js",
    "vendor/LICENSES",
    "vendor/hooks.umd.js",
    "vendor/preact.umd.js",
    "vendor/uPlot.iife.min.js",
    "vendor/uPlot.min.css",
];

/// The content type and the text of a file.
pub fn find(path: &str) -> Option<(&'static str, &'static str)> {
    let path = if path.is_empty() { "index.html" } else { path };
    let (_, text) = FILES.iter().find(|(name, _)| *name == path)?;
    let content_type = match path.rsplit('.').next() {
        Some("html") => "text/html",
        Some("css") => "text/css",
        Some("js") => "text/javascript",
        Some("svg") => "image/svg+xml",
        _ => "text/plain",
    };
    Some((content_type, text))
}
