use holdfast_core::{Boot, Bootstrap, Config, Effects, Options, Start};

use super::*;

#[test]
fn run_that_ends_between_two_ticks_records_its_members() {
    let members = vec![("n1".into(), vec!["http://localhost:2380".into()])];
    let bootstrap = Bootstrap { name: "n1".into(), members, token: "test".into() };
    let config = Config::new(&bootstrap).expect("n1 is a member");
    let now = Instant(0);
    let mut observer = Observer::new(Run::of(&config), now, 0);
    let boot = Boot::Fresh(Start::New(bootstrap));
    let mut node = Node::open_with(config, &Options::minimal(), boot, 7, now).expect("it is a first start");

    let mut entries = Vec::new();
    let mut inputs = Vec::new();
    let mut effects = Effects::default();
    for _ in 0..100 {
        observer.before_turn(&node, now, &inputs, |_| None);
        node.step(now, &mut inputs, &mut effects);
        observer.after_turn(&node, &effects.list, |_| None);
        entries.extend(observer.take_entries());
        for effect in effects.list.drain(..) {
            if let Effect::Append { through, .. } = effect {
                inputs.push(Input::Persisted { through });
            }
        }
    }
    observer.on_stop(None);
    entries.extend(observer.take_entries());

    let [.., listed, stopped] = &entries[..] else { panic!("{entries:?}") };
    assert!(matches!(&listed.event, Event::Members { members } if members[0].name == "n1"), "{entries:?}");
    assert_eq!(stopped.event, Event::Stopped { failure: None });
}
