//! Plain producers and consumers; see tests/client_table/README.md.
//! rskafka has no groups and no racks. It is built without TLS.

use std::collections::BTreeMap;
use std::env::var;
use std::sync::{Arc, Mutex};

use rskafka::client::error::Error;
use rskafka::client::partition::{Compression, OffsetAt, PartitionClient, UnknownTopicHandling};
use rskafka::client::{Client, ClientBuilder, Credentials, SaslConfig};
use rskafka::record::Record;
use tokio::task::JoinSet;

const FETCH_BYTES_MAX: i32 = 1 << 20;
const FETCH_WAIT_MS: i32 = 500;

static PRODUCERS: Mutex<BTreeMap<(String, i32), Arc<PartitionClient>>> = Mutex::new(BTreeMap::new());

fn main() {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
    let tasks = runtime.handle().clone();
    std::thread::spawn(move || runtime.block_on(std::future::pending::<()>()));
    for line in std::io::stdin().lines() {
        tasks.spawn(run(line.expect("a line")));
    }
}

async fn run(line: String) {
    let words: Vec<&str> = line.split(' ').collect();
    let (name, topic) = (words[1], words[2]);
    let outcome = match words[0] {
        "produce" => produce(name, topic, words[3].parse().expect("a partition"), words[4]).await,
        _ => consume(name, topic).await,
    };
    match outcome {
        Ok(()) => println!("{name} done"),
        Err(error) => println!("{name} ended {error}"),
    }
}

async fn produce(name: &str, topic: &str, partition: i32, value: &str) -> Result<(), Error> {
    let key = (name.to_owned(), partition);
    if !PRODUCERS.lock().unwrap().contains_key(&key) {
        let created = connect(name).await?.partition_client(topic, partition, UnknownTopicHandling::Retry).await?;
        PRODUCERS.lock().unwrap().insert(key.clone(), Arc::new(created));
    }
    let producer = PRODUCERS.lock().unwrap()[&key].clone();
    let record = Record { key: None, value: Some(value.into()), headers: BTreeMap::new(), timestamp: chrono::Utc::now() };
    producer.produce(vec![record], Compression::NoCompression).await?;
    Ok(())
}

async fn consume(name: &str, topic: &str) -> Result<(), Error> {
    let client = connect(name).await?;
    let found = client.list_topics().await?.into_iter().find(|each| each.name == topic);
    let mut readers = JoinSet::new();
    for partition in found.expect("the topic").partitions {
        let source = client.partition_client(topic, partition, UnknownTopicHandling::Retry).await?;
        readers.spawn(read(name.to_owned(), source));
    }
    readers.join_next().await.expect("a partition").expect("no panic")
}

async fn read(name: String, source: PartitionClient) -> Result<(), Error> {
    let mut next = source.get_offset(OffsetAt::Earliest).await?;
    loop {
        for record in source.fetch_records(next, 1..FETCH_BYTES_MAX, FETCH_WAIT_MS).await?.0 {
            println!("{name} read {} {}", source.partition(), record.offset);
            next = record.offset + 1;
        }
    }
}

async fn connect(name: &str) -> Result<Client, Error> {
    let brokers = var("BOOTSTRAP").expect("brokers").split(',').map(String::from).collect();
    let mut builder = ClientBuilder::new(brokers).client_id(name);
    if let Ok(mechanism) = var("LOGIN_MECHANISM") {
        let user = Credentials::new(var("LOGIN_USER").expect("a user"), var("LOGIN_PASSWORD").expect("a password"));
        builder = builder.sasl_config(match mechanism.as_str() {
            "SCRAM-SHA-256" => SaslConfig::ScramSha256(user),
            "SCRAM-SHA-512" => SaslConfig::ScramSha512(user),
            _ => SaslConfig::Plain(user),
        });
    }
    builder.build().await
}
