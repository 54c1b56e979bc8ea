//! Compares how Ilmenite and a reference server sort and group the characters of the Basic Multilingual
//! Plane, in each case-insensitive collation that both support.

use std::path::Path;

use crate::client::{Client, Outcome, Row};
use crate::server::Server;

/// The number of rows per INSERT.
const BATCH: usize = 4000;
/// The maximum number of differences reported per collation.
const SHOWN: usize = 20;

/// Compares the collations and returns a report for each collation that differs.
pub async fn letters(program: &Path, peer: Option<&Path>) -> Result<Vec<String>, String> {
    let (other, _) = Server::peer(peer).await?;
    let ilmenite = Server::ilmenite(program).await?;
    let mut ours = Client::new(ilmenite.place.clone());
    let mut peer = Client::new(other.place.clone());
    for client in [&mut ours, &mut peer] {
        fill(client).await?;
    }
    let theirs = collations(&mut peer).await?;
    let mut shared = collations(&mut ours).await?;
    shared.retain(|collation| theirs.contains(collation));
    if shared.is_empty() {
        return Err("the servers have no case-insensitive collation in common".into());
    }
    let mut differences = Vec::new();
    for collation in &shared {
        let sql = classes(collation);
        let (ours, theirs) = (rows(&mut ours, &sql).await?, rows(&mut peer, &sql).await?);
        println!(
            "{}: {} characters in {} classes",
            collation[0],
            count(&ours),
            ours.len()
        );
        let different: Vec<String> = ours
            .iter()
            .zip(&theirs)
            .filter(|(ours, theirs)| ours != theirs)
            .map(|(ours, theirs)| format!("Ilmenite: {}, reference: {}", ours[0], theirs[0]))
            .collect();
        if !different.is_empty() || ours.len() != theirs.len() {
            let shown = different
                .iter()
                .take(SHOWN)
                .cloned()
                .collect::<Vec<_>>()
                .join("\n");
            differences.push(format!(
                "{}, {} classes differ:\n{shown}",
                collation[0],
                different.len()
            ));
        }
    }
    Ok(differences)
}

/// Creates a table of all characters. Each character is followed by a letter, so that spaces are not ignored
/// as trailing padding.
async fn fill(client: &mut Client) -> Result<(), String> {
    client.greet(vec![
        "SET NAMES utf8mb4".into(),
        "SET group_concat_max_len = 10000000".into(),
    ]);
    run(client, "CREATE DATABASE letters").await?;
    let table = "CREATE TABLE letters.letters (n INT PRIMARY KEY, c CHAR(2) CHARACTER SET utf8mb4 COLLATE utf8mb4_bin)";
    run(client, table).await?;
    let characters: Vec<char> = ('\u{1}'..='\u{ffff}').collect();
    for characters in characters.chunks(BATCH) {
        let values = characters.iter().map(|c| match c {
            '\'' | '\\' => format!("({}, '\\{c}x')", u32::from(*c)),
            _ => format!("({}, '{c}x')", u32::from(*c)),
        });
        let values: Vec<String> = values.collect();
        run(
            client,
            &format!("INSERT INTO letters.letters VALUES {}", values.join(", ")),
        )
        .await?;
    }
    Ok(())
}

/// Returns the query that lists a collation's classes of equal characters in sort order.
fn classes(collation: &[String]) -> String {
    let [name, charset] = collation else {
        return String::new();
    };
    let text = format!("CONVERT(c USING {charset}) COLLATE {name}");
    format!(
        "SELECT GROUP_CONCAT(n ORDER BY n) FROM letters.letters \
         WHERE CONVERT(CONVERT(c USING {charset}) USING utf8mb4) COLLATE utf8mb4_bin = c GROUP BY {text} ORDER BY {text}"
    )
}

async fn collations(client: &mut Client) -> Result<Vec<Vec<String>>, String> {
    let sql = "SELECT COLLATION_NAME, CHARACTER_SET_NAME FROM information_schema.COLLATIONS \
               WHERE COLLATION_NAME LIKE '%\\_ci' AND CHARACTER_SET_NAME IS NOT NULL";
    rows(client, sql).await
}

async fn run(client: &mut Client, sql: &str) -> Result<Vec<Row>, String> {
    match client.run(sql).await {
        Outcome::Rows(rows) => Ok(rows),
        Outcome::Done { .. } => Ok(Vec::new()),
        other => Err(format!(
            "{other:?}: {}",
            sql.chars().take(200).collect::<String>()
        )),
    }
}

async fn rows(client: &mut Client, sql: &str) -> Result<Vec<Vec<String>>, String> {
    let rows = run(client, sql).await?;
    Ok(rows
        .into_iter()
        .map(|row| row.into_iter().flatten().collect())
        .collect())
}

fn count(classes: &[Vec<String>]) -> usize {
    let members = |class: &Vec<String>| class[0].split(',').count();
    classes.iter().map(members).sum()
}
