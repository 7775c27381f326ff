//! A leaderboard: the top n players, and the rank of any player among millions.
//!
//! Guarantees exact ranks at a cost independent of the board's size. For each score prefix of one
//! to four bytes, a counter holds the number of players with that prefix. The number of players
//! ahead of a score is then the sum of at most 255 counters at each of the four lengths. Out of
//! scope: breaking ties by time (they are listed by name).

use std::ops::Bound::{Excluded, Unbounded};

use aspen_guest::Table;

use self::leaderboard::Standing;

const NAME_BYTES_MAX: usize = 64;
/// Maximum number of players listed.
const TOP_MAX: u32 = 100;

#[derive(Table)]
#[table(tag = board, key = player)]
#[index(by_score = desc(score))]
#[count(prefix1 = a)]
#[count(prefix2 = (a, b))]
#[count(prefix3 = (a, b, c))]
#[count(prefix4 = (a, b, c, score))]
struct Score {
    board: String,
    player: String,
    score: u32,
    /// `a`, `b` and `c` are the score's three highest bytes.
    a: u32,
    b: u32,
    c: u32,
}

/// A game leaderboard with top-N and rank queries.
#[aspen_guest::component]
pub mod leaderboard {
    use super::{NAME_BYTES_MAX, Score, TOP_MAX, Table, standing};

    /// A player with score and rank. Players with equal scores have equal ranks: 1, 2, 2, 4.
    pub struct Standing {
        pub player: String,
        pub score: u32,
        pub rank: u64,
    }

    /// Records a score and returns the player's standing. Only the best score is kept.
    #[export(tag = board)]
    pub fn submit(board: String, player: String, score: u32) -> Result<Standing, String> {
        if !(1..=NAME_BYTES_MAX).contains(&player.len()) {
            return Err(format!("name must be 1 to {NAME_BYTES_MAX} bytes"));
        }
        if let Some(best) = Score::get(&board, &player).filter(|best| best.score >= score) {
            return Ok(standing(best));
        }
        let [a, b, c, _] = score.to_be_bytes().map(u32::from);
        let best = Score { board, player, score, a, b, c };
        best.upsert()?;
        Ok(standing(best))
    }

    /// Removes a player. Returns true if the player existed.
    #[export(tag = board)]
    pub fn remove(board: String, player: String) -> Result<bool, String> {
        Ok(Score::delete(board, player))
    }

    /// Returns up to 100 top players. Ties are ordered by name.
    #[export(tag = board, read_only)]
    pub fn top(board: String, limit: u32) -> Result<Vec<Standing>, String> {
        let mut top: Vec<Standing> = vec![];
        for Score { player, score, .. } in Score::by_score(board).page(limit.min(TOP_MAX)).0 {
            let tied = top.last().filter(|last| last.score == score);
            let rank = tied.map_or(top.len() as u64 + 1, |tied| tied.rank);
            top.push(Standing { player, score, rank });
        }
        Ok(top)
    }

    /// Returns the standing of a player.
    #[export(tag = board, read_only)]
    pub fn rank(board: String, player: String) -> Result<Option<Standing>, String> {
        Ok(Score::get(board, player).map(standing))
    }
}

/// At each length, counts the scores with the same prefix and a greater next byte.
fn standing(Score { board, player, score, a, b, c }: Score) -> Standing {
    let above = |value| (Excluded(value), Unbounded);
    let ahead = Score::prefix1(&board).range(above(a)).count()
        + Score::prefix2(&board).eq(a).range(above(b)).count()
        + Score::prefix3(&board).eq(a).eq(b).range(above(c)).count()
        + Score::prefix4(&board).eq(a).eq(b).eq(c).range(above(score)).count();
    Standing { player, score, rank: 1 + ahead }
}

#[cfg(test)]
mod tests {
    use aspen_guest::testing::{Harness, faults};

    use super::*;

    fn submit(shard: &mut Harness, player: &str, score: u32) -> (u32, u64) {
        let standing = shard.call(|| leaderboard::submit("b".into(), player.into(), score));
        let Standing { score, rank, .. } = standing.unwrap();
        (score, rank)
    }

    fn top(limit: u32) -> Vec<(String, u32, u64)> {
        let top = leaderboard::top("b".into(), limit).unwrap();
        top.into_iter().map(|standing| (standing.player, standing.score, standing.rank)).collect()
    }

    #[test]
    fn best_score_counts() {
        let mut shard = Harness::new();
        assert_eq!(submit(&mut shard, "ada", 300), (300, 1));
        assert_eq!(submit(&mut shard, "ben", 70_000), (70_000, 1));
        assert_eq!(submit(&mut shard, "cleo", 300), (300, 2));
        assert_eq!(submit(&mut shard, "dan", 5), (5, 4));
        assert_eq!(submit(&mut shard, "ben", 7), (70_000, 1));
        let list = |names: &[(&str, u32, u64)]| -> Vec<(String, u32, u64)> {
            names.iter().map(|(name, score, rank)| (name.to_string(), *score, *rank)).collect()
        };
        let all = [("ben", 70_000, 1), ("ada", 300, 2), ("cleo", 300, 2), ("dan", 5, 4)];
        assert_eq!(shard.run(|| top(9)), list(&all));
        assert_eq!(shard.run(|| top(2)), list(&all[..2]));
        assert_eq!(submit(&mut shard, "dan", u32::MAX), (u32::MAX, 1));
        assert_eq!(submit(&mut shard, "eve", 0), (0, 5));
    }

    #[test]
    fn removed_player_leaves_nothing() {
        let mut shard = Harness::new();
        submit(&mut shard, "ada", 1);
        submit(&mut shard, "ada", 258);
        let remove = || leaderboard::remove("b".into(), "ada".into());
        assert_eq!((shard.call(remove), shard.call(remove)), (Ok(true), Ok(false)));
        assert_eq!(shard.scan(""), []);
        let rank = shard.call(|| leaderboard::rank("b".into(), "ada".into())).unwrap();
        assert!(rank.is_none());
    }

    #[test]
    fn bad_input_is_refused() {
        let mut shard = Harness::new();
        for (board, player) in [("", "a"), ("}", "a"), ("b", ""), ("b", &*"a".repeat(65))] {
            let submit = || leaderboard::submit(board.into(), player.into(), 1);
            shard.call(submit).map(drop).unwrap_err();
        }
        assert_eq!(shard.revision(), 0);
    }

    #[test]
    fn ranks_match_the_listing_under_faults() {
        faults::check(0..100, |sim| {
            sim.invariant(|| {
                for (player, score, rank) in top(100) {
                    let standing = leaderboard::rank("b".into(), player).unwrap().unwrap();
                    assert_eq!((standing.score, standing.rank), (score, rank));
                }
            });
            for _ in 0..3 {
                sim.client(|client| async move {
                    for _ in 0..6 {
                        let player = ["ada", "ben", "cleo", "dan"][client.pick(4) as usize];
                        // Scores that differ in each of the four bytes, and equal ones.
                        let score = (client.pick(3) << (8 * client.pick(4))) as u32;
                        let is_removed = client.pick(5) == 0;
                        let call = move || {
                            if is_removed {
                                leaderboard::remove("b".into(), player.into()).map(drop)
                            } else {
                                leaderboard::submit("b".into(), player.into(), score).map(drop)
                            }
                        };
                        let _ = client.call(call).await;
                    }
                });
            }
            sim.run();
        });
    }
}
