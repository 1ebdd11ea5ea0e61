//! Catalogues of a node with little memory, compared with complete ones.

use super::*;

const HOUR_COUNT: u64 = 5;
const HOURLY_SEGMENTS: u64 = 30;

/// Fills the site with a full snapshot in the midst of each hour. Returns it as a node sees it that can list one chain.
async fn limited(site: &Site) -> Site {
    for revision in 1..=HOUR_COUNT * HOURLY_SEGMENTS {
        if revision % HOURLY_SEGMENTS == 10 {
            site.full(revision).await;
        }
        site.segment(revision, revision + 1).await;
        if revision % HOURLY_SEGMENTS == 0 {
            site.archive.runtime.sleep(HOUR).await;
        }
    }
    Site { archive: site.archive.clone().listing_at_most(HOURLY_SEGMENTS as usize), ..site.clone() }
}

#[test]
fn a_small_catalogue_reaches_the_same_states() {
    on_site(async |site| {
        let small = limited(&site).await;
        let listed = small.catalogue().await.segments;
        assert!(listed.len() as u64 <= HOURLY_SEGMENTS + 6 * (HOUR_COUNT - 1), "{}", listed.len());
        assert_eq!(listed.iter().map(Artifact::count).sum::<usize>() as u64, HOUR_COUNT * HOURLY_SEGMENTS);

        let times = site.times.lock().unwrap().clone();
        for (revision, time_ms) in times.into_iter().skip(10).step_by(7) {
            for until in [Until::Revision(revision), Until::TimeMs(time_ms)] {
                assert_eq!(small.prove(until).await.unwrap().chain, site.prove(until).await.unwrap().chain);
            }
        }

        site.flip_a_bit(&site.name_with("-50-500-51-510-"), 40);
        let refusal = small.prove(Until::Revision(55)).await.unwrap_err();
        assert!(refusal.contains("can be reached is 50"), "{refusal}");
    });
}

#[test]
fn a_small_catalogue_prunes_the_same_pieces() {
    on_site(async |site| {
        let small = limited(&site).await;
        let keep = Keep { hours: 3, days: 0, weeks: 0 };
        let all = site.memory.objects().clone();
        site.prune(keep).await;
        let kept = std::mem::replace(&mut *site.memory.objects(), all.clone());
        assert!(kept.len() + 60 < all.len());

        small.prune(keep).await;
        assert!(site.memory.objects().keys().eq(kept.keys()));
    });
}

#[test]
fn a_chain_that_is_too_long_to_list_is_neither_read_nor_called_verified() {
    on_site(async |site| {
        let small = limited(&site).await;
        for full in &site.catalogue().await.fulls[1..] {
            full.remove(&site.archive).await.unwrap();
        }
        assert!(small.prove(Until::Latest).await.unwrap_err().contains("141 segments"));

        let mut scrubber = Scrubber::new(site.archive.runtime.now());
        let scrubbed = scrubber.round(&small.archive, small.catalogue().await).await.unwrap();
        assert!(scrubbed.revision.unwrap_err().contains("141 segments"));
        assert_eq!(scrubbed.damaged, []);
    });
}

#[test]
fn a_chain_asks_for_a_full_snapshot_before_it_is_too_long_to_list() {
    on_site(async |site| {
        let small = site.archive.clone().listing_at_most(9);
        site.full(1).await;
        for count in 1..=9 {
            site.segment(count, count + 1).await;
            assert_eq!(site.catalogue().await.chains()[0].is_long(&small), count >= 6);
        }
    });
}
