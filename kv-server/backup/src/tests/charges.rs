//! Charges for memory, compared with the allocator's count.

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use super::*;

#[derive(Debug)]
struct Charge {
    total: Arc<AtomicU64>,
    size: u64,
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.total.fetch_sub(self.size, Relaxed);
    }
}

/// Returns the archive of a site, and the sum of its charges.
fn charging(site: &Site) -> (Archive, Arc<AtomicU64>) {
    let charged = Arc::new(AtomicU64::new(0));
    let total = Arc::clone(&charged);
    let archive = site.archive.clone().charging(move |size| {
        total.fetch_add(size, Relaxed);
        Arc::new(Charge { total: Arc::clone(&total), size })
    });
    (archive, charged)
}

/// Checks that `holder` frees what is charged. Its names and handles may add a hundredth.
#[track_caller]
fn check(total: &AtomicU64, holder: impl Sized) {
    let charged = total.load(Relaxed);
    let counted = allocation_counter::measure(|| drop(holder)).bytes_current.unsigned_abs();
    assert!(
        (counted - counted / 100..2 * counted).contains(&charged),
        "{charged} bytes charged, {counted} counted"
    );
    assert_eq!(total.load(Relaxed), 0);
}

async fn large_writer<'a>(site: &Site, archive: &'a Archive) -> ArtifactWriter<'a> {
    let mut writer = ArtifactWriter::new(archive, site.heading(Kind::Full, at(1)));
    for _ in 0..5_000 {
        writer.add(&version(1, vec![0; 100].into())).await.unwrap();
    }
    writer
}

#[test]
fn a_catalogue_is_charged_its_memory() {
    on_site(async |site| {
        for revision in 1..70 {
            site.segment(revision, revision + 1).await;
        }
        let (archive, total) = charging(&site);
        check(&total, Catalogue::load(&archive, SERIES).await.unwrap());
    });
}

#[test]
fn a_writer_is_charged_its_memory() {
    on_site(async |site| {
        let (archive, total) = charging(&site);
        check(&total, large_writer(&site, &archive).await);
    });
}

#[test]
fn a_reader_is_charged_its_memory() {
    on_site(async |site| {
        large_writer(&site, &site.archive).await.finish().await.unwrap();
        let chain = site.prove(Until::Latest).await.unwrap().chain;
        let (archive, total) = charging(&site);
        let mut reader = Reader::new(&archive, &chain, Until::Latest).unwrap();
        let batch = reader.next().await.unwrap();
        check(&total, (reader, batch));
    });
}
