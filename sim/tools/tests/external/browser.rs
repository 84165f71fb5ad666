//! Loads pages in a real browser.

use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::process::Command;

use holdfast_incident::{Event, Incident, page, why};
use holdfast_report::chromium;
use holdfast_sim::plan::{MS, Plan, PlantedFault, Profile};
use holdfast_sim::run::{Failure, run_world};
use holdfast_sim::scenario::Scenario;
use holdfast_sim::world::World;
use holdfast_sim_tools::explain::{Page, Subject, Window};

use crate::answers::{assert_has, steps};
use crate::guide;

/// Widths of windows. Chromium opens none that is narrower.
const WIDE: u32 = 1280;
const NARROW: u32 = 500;

/// The document of a page after a browser has loaded it.
fn loaded(chromium: &Path, folder: &Path, html: &str) -> String {
    loaded_in_window(chromium, folder, html, WIDE)
}

fn loaded_in_window(chromium: &Path, folder: &Path, html: &str, width: u32) -> String {
    let file = folder.join("page.html");
    std::fs::write(&file, html).expect("the folder was created by the test");
    // The file belongs to the user that runs the test. Chromium refuses to start its sandbox as root.
    let is_root = file.metadata().expect("it was just written").uid() == 0;
    let output = Command::new(chromium)
        .args(is_root.then_some("--no-sandbox"))
        .args(["--headless", "--disable-gpu", "--disable-quic", "--no-first-run"])
        .args(["--disable-background-networking", "--disable-component-update", "--disable-sync"])
        .arg(format!("--user-data-dir={}", folder.join("profile").display()))
        .arg(format!("--window-size={width},900"))
        .args(["--virtual-time-budget=2000", "--dump-dom"])
        .arg(format!("file://{}", file.display()))
        .output()
        .expect("the browser starts");
    assert!(output.status.success(), "{}: {}", output.status, String::from_utf8_lossy(&output.stderr));
    String::from_utf8_lossy(&output.stdout).into_owned()
}

/// A page that runs this script after its own ones.
fn with_script(html: &str, script: &str) -> String {
    let pause = "const pause = () => new Promise((resume) => setTimeout(resume, 100));";
    html.replace("</body>", &format!("<script type=\"module\">{pause}{script}</script></body>"))
}

/// What a script passes to `note` in a page, a line for each call.
fn noted(chromium: &Path, html: &str, width: u32, script: &str) -> String {
    let tools = "const notes = document.body.appendChild(document.createElement('output'));
        const note = (text) => notes.append(`${text}\\n`);
        const one = (selector) => document.querySelector(selector);
        const texts = (selector) => [...document.querySelectorAll(selector)].map((it) => it.textContent).join('; ');
        const goTo = (seconds) => { one('#time').value = seconds; one('#time').dispatchEvent(new Event('change')); };";
    let scratch = tempfile::tempdir().expect("a folder for the browser");
    let dom =
        loaded_in_window(chromium, scratch.path(), &with_script(html, &format!("{tools}{script}")), width);

    let (_, from) = dom.split_once("<output>").expect("the script has run");
    from.split_once("</output>").expect("the element ends").0.to_owned()
}

/// A run whose planted fault is detected after some partitions and elections.
fn failed_run() -> (Failure, Page) {
    let mut plan = Plan::draw_sized(1, Profile::LeaderIsolation, 3);
    plan.partitions.every_ns = 100 * MS;
    plan.planted = Some(PlantedFault::EarlyAck);
    let (result, output) = run_world(World::new(plan, false).with_record());
    let failure = result.expect_err("the planted fault is found");
    let subject =
        Subject { about: String::new(), failure: Some(&failure), output: &output, replay: String::new() };
    let page = subject.page(Window::default()).expect("the run was recorded");
    (failure, page)
}

/// A lease expires because the member of its holder is cut off.
fn expired_lease() -> Incident {
    let text = r#"about = "x"
        step = [
          { at = "980ms", holder = { name = "holder", to = 1, ttl = 5 } },
          { at = "2s", cut = { between = 1, and = "rest" } },
          { at = "11s", heal = "all" },
        ]
        [incident]
        event = "lost_lock"
        cause = "partition""#;
    let scenario = Scenario::parse(Path::new("incident.toml"), text.to_owned()).expect("it is valid");
    let (_, output) = run_world(World::new(scenario.plan(1), false).with_timelines());
    output.incident.expect("the faults have ended")
}

#[test]
fn browser_shows_the_failure_and_reacts_to_keys() {
    let Some(chromium) = holdfast_report::or_skip(chromium()) else { return };
    let (failure, Page { html, events, .. }) = failed_run();
    let scratch = tempfile::tempdir().expect("a folder for the browser");
    let folder = scratch.path();
    let key =
        |key: &str| format!("document.dispatchEvent(new KeyboardEvent('keydown', {{ key: '{key}' }}));");
    let pressed = |keys: &[&str]| {
        let keys: String = keys.iter().map(|name| key(name)).collect();
        with_script(&html, &format!("messagesPanel.open = true; await pause(); {keys}"))
    };
    let at = |dom: &str| -> usize {
        let (_, from) = dom.split_once("data-event=\"").expect("the page has selected an event");
        from.split('"').next().expect("a number").parse().expect("a number")
    };
    let fresh = loaded(&chromium, folder, &pressed(&[]));
    let stepped = loaded(&chromium, folder, &pressed(&["ArrowLeft", "ArrowLeft", "ArrowUp", "ArrowRight"]));
    let home = loaded(&chromium, folder, &pressed(&["Home", "ArrowDown"]));
    let on_failure = loaded(&chromium, folder, &pressed(&["Home", "f"]));
    assert!(fresh.contains(&failure.violation.what), "the failure is shown");
    assert!(fresh.contains("CHECK FAILED"), "the failure is selected");
    let failure_event = at(&fresh);
    assert!(failure_event > 3 && failure_event < events, "{failure_event} of {events}");
    assert_eq!(at(&stepped), failure_event - 2);
    assert_eq!(at(&home), 1);
    assert_eq!(at(&on_failure), failure_event);
    assert!(fresh.contains(">follower<"), "the panel shows the roles of members");
}

#[test]
fn browser_shows_the_answer_and_the_lanes_and_keeps_names_as_text() {
    let Some(chromium) = holdfast_report::or_skip(chromium()) else { return };
    let mut incident = expired_lease();
    let markup = "</text></svg><script>document.title = 'x'</script><img src=x>\"\u{202e}";
    for entry in incident.timelines.iter_mut().flat_map(|timeline| &mut timeline.entries) {
        match &mut entry.event {
            Event::Started(run) => run.version += markup,
            Event::Members { members } => members.iter_mut().for_each(|peer| peer.name += markup),
            Event::LeaseEnded(end) => end.keys = vec![markup.to_owned()],
            _ => {}
        }
    }
    let html = page::write(&incident, &why::all(&incident, None), &[]);
    let scratch = tempfile::tempdir().expect("a folder for the browser");
    let dom = loaded(&chromium, scratch.path(), &html);
    for part in ["<script", "<img", "\u{202e}", "http://", "https://"] {
        assert!(!dom.contains(part), "{part}");
    }
    let position = |part: &str| dom.find(part).unwrap_or_else(|| panic!("{part} is missing in {dom}"));
    let parts = ["&lt;script&gt;", "The network cut m", "<svg", "<details"];
    assert!(parts.map(position).is_sorted(), "{dom}");
}

#[test]
fn browser_shows_the_moment_of_a_click_and_keeps_keys_as_text() {
    let Some(chromium) = holdfast_report::or_skip(chromium()) else { return };
    let scratch = tempfile::tempdir().expect("a folder for the browser");
    let plan = steps(
        "holder <u>ann lock=</script><u>; move leader m0; at 3s isolate m0; put m0 <u>{{run}} lost waits=false;
        at 12s heal; at 14s get m0 last",
    );
    let html = guide::page(plan).html;
    let moment_after = |script: &str| {
        let dom = loaded(&chromium, scratch.path(), &with_script(&html, script));
        assert!(!dom.contains("<u>"));
        let (_, from) = dom.split_once("id=\"general\"").expect("the page has a moment");
        from.split_once("id=\"legend\"").expect("that is its end").0.to_owned()
    };

    let in_the_middle = moment_after(
        "const lanes = document.querySelector('svg'), box = lanes.getBoundingClientRect();
        lanes.dispatchEvent(new MouseEvent('click', { clientX: box.left + box.width / 2 }));",
    );
    let parts = [
        "&lt;u&gt;ann holds",
        "cannot reach",
        "class=\"overwritten\"",
        "&lt;u&gt;{{run}} = lost",
        "diverges",
    ];
    assert_has(&in_the_middle, &parts);

    let at_the_end = moment_after(
        "[...document.querySelectorAll('#story button')].find((it) => it.textContent.includes('get last')).click();",
    );
    assert!(at_the_end.contains("committed") && !at_the_end.contains("diverges"), "{at_the_end}");
}

#[test]
fn browser_plays_and_pauses() {
    let Some(chromium) = holdfast_report::or_skip(chromium()) else { return };
    let html = guide::page(steps("move leader m0; at 3s isolate m0; at 8s heal")).html;

    // The browser's time is virtual.
    let script = "const now = () => Number(one('#time').value);
        one('#play').click(); note(`${texts('#play')} from ${now()}`);
        await pause(); await pause(); one('#play').click();
        const pausedAt = now(); await pause(); note(`${texts('#play')} ${pausedAt > 0} ${now() === pausedAt}`);
        one('#speed').value = 5; goTo(10); one('#play').click(); note(`${texts('#play')} from ${now()}`);
        for (let n = 0; n < 10; n++) await pause();
        note(`${texts('#play')} ${now() > 10}`);";
    assert_eq!(
        noted(&chromium, &html, WIDE, script),
        "Pause from 0\nPlay true true\nPause from 10\nPlay true\n"
    );
}

#[test]
fn browser_draws_who_reaches_whom_and_explains_only_what_occurs() {
    let Some(chromium) = holdfast_report::or_skip(chromium()) else { return };
    let plan = steps(
        "holder ann to=m1; move leader m0; at 3s isolate m0; put m0 k lost waits=false; at 8s heal;
        at 10s cut from=m1 to=m2; at 11s heal; isolate ann; at 12s heal; kill m2; at 14s get m0 k",
    );
    let script = "for (const seconds of [2.9, 7, 10.5, 11.5, 13]) {
        goTo(seconds);
        const counts = ['open', 'cut', 'one-way'].map((kind) => document.querySelectorAll(`#links .${kind}`).length);
        note(`${counts} ${texts('#legend').includes('diverge')} [${texts('#troubles li')}]`);
    }";

    let expected = [
        "4,0,0 false []",
        "2,2,0 true [m0 and m1 do not reach each other; m0 and m2 do not reach each other]",
        "3,0,1 false [m2 reaches m1, but not the reverse]",
        "3,1,0 false [m1 and ann do not reach each other]",
        "2,0,0 false []",
    ];
    assert_eq!(Vec::from_iter(noted(&chromium, &guide::page(plan).html, WIDE, script).lines()), expected);
}

#[test]
fn browser_shows_real_names_as_text_and_faults_of_single_links() {
    let Some(chromium) = holdfast_report::or_skip(chromium()) else { return };
    let text = r#"names = ["<u>one", "</script> two", "etcd-cluster-three"]
        step = ["holder ann to=0,2", "at 3s cut ann 0", "loss 0 1 0.3", "delay from=2 to=1 adds=50ms", "at 5s heal",
            "restart ann", "at 9s put 2 k v"]"#;
    let plan = Scenario::parse(Path::new("test.toml"), text.to_owned()).expect("it is valid").plan(1);
    let script = "goTo(4); messagesPanel.open = true; await pause();
        ['#troubles li', '.wide .name', '#facts thead th', '#member-states thead th', 'u'].map(texts).forEach(note);";

    let notes =
        noted(&chromium, &guide::page(plan).html, WIDE, script).replace("&lt;", "<").replace("&gt;", ">");
    let expected = [
        "a loss of 30 % between <u>one and </script> two; <u>one and ann do not reach each other; \
         a delay of 50 ms from etcd-cluster-three to </script> two",
        "<u>one; </script> two; etcd-cluster-three; ann; requests",
        "; <u>one; </script> two; etcd-cluster-three",
        "; <u>one; </script> two; etcd-cluster-three",
        "",
    ];
    assert_eq!(Vec::from_iter(notes.lines()), expected);
}

#[test]
fn browser_fits_the_lanes_into_a_narrow_window() {
    let Some(chromium) = holdfast_report::or_skip(chromium()) else { return };
    let incident = expired_lease();
    // The page of an incident forbids all scripts, and so also the one that measures it.
    let of_incident =
        page::write(&incident, &why::all(&incident, None), &[]).replace("Content-Security", "No");
    let of_run = guide::page(steps("holder ann; at 3s isolate leader; at 8s heal")).html;

    let script = "const figure = one('figure');
        const shown = [...figure.children].filter((it) => it.getBoundingClientRect().width > 0);
        const fits = [figure, document.documentElement].every((it) => it.scrollWidth <= it.clientWidth);
        note(`${shown.map((it) => it.classList)} ${fits}`);";
    for html in [of_incident, of_run] {
        assert_eq!(noted(&chromium, &html, NARROW, script), "narrow true\n");
        assert_eq!(noted(&chromium, &html, WIDE, script), "wide true\n");
    }
}
