//! Users of the API server, who check that it loses nothing.

use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use holdfast_bench::api_server::Api;
use holdfast_tests::wait::until;
use serde_json::{Value, json};
use tokio::task::JoinHandle;

const CONFIG_MAPS: &str = "/api/v1/namespaces/default/configmaps";
const DEPLOYMENTS: &str = "/apis/apps/v1/namespaces/default/deployments";
const PAUSE: Duration = Duration::from_millis(20);
/// The number of writes between two steps of the operator.
const WRITES_PER_STEP: usize = 150;

/// The resource version and the UID of a ConfigMap.
type Object = (i64, String);

/// One client creates ConfigMaps, and another watches them.
pub struct Workload {
    api: Api,
    history: Arc<Mutex<History>>,
    writer: JoinHandle<()>,
    watcher: JoinHandle<()>,
}

#[derive(Default)]
struct History {
    acknowledged: Vec<Object>,
    /// The first list, and then the events.
    watched: Vec<Object>,
    failed_count: usize,
    slowest: Duration,
    is_finished: bool,
}

impl Workload {
    pub async fn start(api: &Api) -> Workload {
        let (revision, watched) = list(api).await;
        let history = Arc::new(Mutex::new(History { watched, ..History::default() }));
        let writer = tokio::spawn(write(api.clone(), Arc::clone(&history)));
        let watcher = tokio::spawn(watch(api.clone(), revision, Arc::clone(&history)));
        Workload { api: api.clone(), history, writer, watcher }
    }

    /// Waits until more writes have succeeded, and the controllers have scaled the deployment.
    pub async fn await_progress(&self) {
        let count = || lock(&self.history).acknowledged.len();
        let goal = count() + WRITES_PER_STEP;
        until("the writes continue", async || count() >= goal).await;
        scale(&self.api, count_pods(&self.api).await % 4 + 1).await;
    }

    /// Checks that every acknowledged object exists, and that the watch has seen each once and in order.
    pub async fn finish(self) -> String {
        self.await_progress().await;
        lock(&self.history).is_finished = true;
        self.writer.await.expect("the writer has found no fault");
        let (_, stored) = list(&self.api).await;
        until("the watch catches up", async || {
            assert!(!self.watcher.is_finished(), "the API server has ended the watch");
            lock(&self.history).watched.last() >= stored.last()
        })
        .await;
        self.watcher.abort();
        let History { acknowledged, watched, failed_count, slowest, .. } = &*lock(&self.history);
        assert!(*watched == stored, "the events differ from the stored objects");
        for object in acknowledged {
            assert!(stored.binary_search(object).is_ok(), "{object:?} is lost");
        }
        format!("{} writes, {failed_count} errors, at most {} ms", acknowledged.len(), slowest.as_millis())
    }
}

fn lock(history: &Mutex<History>) -> MutexGuard<'_, History> {
    history.lock().expect("no check has failed")
}

async fn write(api: Api, history: Arc<Mutex<History>>) {
    let config_map = json!({ "metadata": { "generateName": "map-" }, "data": { "value": "x".repeat(500) } });
    while !lock(&history).is_finished {
        tokio::time::sleep(PAUSE).await;
        let sent = Instant::now();
        let response = api.write("POST", CONFIG_MAPS, &config_map).await;
        let mut history = lock(&history);
        history.slowest = history.slowest.max(sent.elapsed());
        match response {
            Ok(created) => history.acknowledged.push(identify(&created)),
            // A write may have been on its way to a member that has stopped.
            Err(refusal) => {
                eprintln!("{refusal}");
                history.failed_count += 1;
            }
        }
    }
}

async fn watch(api: Api, revision: i64, history: Arc<Mutex<History>>) {
    let path = format!("{CONFIG_MAPS}?watch=true&resourceVersion={revision}");
    api.watch(&path, |event| {
        assert_eq!(event["type"], "ADDED", "{event}");
        lock(&history).watched.push(identify(&event["object"]));
    })
    .await;
}

/// The current revision, and all ConfigMaps in the order of their creation.
pub async fn list(api: &Api) -> (i64, Vec<Object>) {
    let list = api.get(CONFIG_MAPS).await;
    let mut objects: Vec<Object> = list["items"].as_array().expect("a list").iter().map(identify).collect();
    objects.sort();
    (resource_version(&list), objects)
}

fn identify(object: &Value) -> Object {
    (resource_version(object), object["metadata"]["uid"].to_string())
}

fn resource_version(object: &Value) -> i64 {
    object["metadata"]["resourceVersion"].as_str().and_then(|text| text.parse().ok()).expect("a revision")
}

pub async fn create_deployment(api: &Api) {
    let labels = json!({ "app": "web" });
    let pod = json!({
        "metadata": { "labels": labels },
        "spec": { "containers": [{ "name": "web", "image": "web" }] },
    });
    let spec = json!({ "selector": { "matchLabels": labels }, "template": pod });
    api.write("POST", DEPLOYMENTS, &json!({ "metadata": { "name": "web" }, "spec": spec }))
        .await
        .expect("served");
}

/// Scales the deployment, and waits for its pods.
pub async fn scale(api: &Api, replicas: usize) {
    let patch = json!({ "spec": { "replicas": replicas } });
    api.write("PATCH", &format!("{DEPLOYMENTS}/web"), &patch).await.expect("served");
    until("the controllers scale the deployment", async || count_pods(api).await == replicas).await;
}

pub async fn count_pods(api: &Api) -> usize {
    api.get("/api/v1/namespaces/default/pods").await["items"].as_array().expect("a list").len()
}
