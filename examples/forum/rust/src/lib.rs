//! The reads of the forum in Rust. They share the tables that `../tables.ts` declares.

#[aspen_guest::component]
pub mod forum {
    use aspen_guest::{Date, Table, Timestamp, any_of};

    const PAGE: usize = 20;

    #[derive(Table)]
    #[table(tag = id)]
    pub struct Member {
        id: u32,
        name: String,
        joined: Date,
    }

    #[derive(Table)]
    #[table(tag = board, key = id)]
    #[index(newest = desc(created), table_wide)]
    #[count(total, table_wide)]
    pub struct Thread {
        board: String,
        id: u32,
        author: u32,
        title: String,
        labels: Vec<String>,
        created: Timestamp,
    }

    #[derive(Table)]
    #[table(tag = board, key = (thread, id))]
    #[index(by_author = (author, desc(created)), global)]
    pub struct Post {
        board: String,
        thread: u32,
        id: u32,
        author: u32,
        body: String,
        created: Timestamp,
    }

    #[derive(Table)]
    #[table(tag = board, key = (thread, member))]
    #[count(per_thread = thread)]
    pub struct Vote {
        board: String,
        thread: u32,
        member: u32,
    }

    #[derive(Table)]
    #[table(tag = reader, key = author)]
    pub struct Subscription {
        reader: u32,
        author: u32,
    }

    pub struct Summary {
        pub board: String,
        pub id: u32,
        pub title: String,
        pub labels: Vec<String>,
        pub created: Timestamp,
        pub author: String,
        pub votes: u32,
        pub has_voted: bool,
    }

    pub struct Listing {
        pub threads: Vec<Summary>,
        pub total: u32,
    }

    pub struct Message {
        pub board: String,
        pub thread: u32,
        pub id: u32,
        pub author: String,
        pub body: String,
        pub created: Timestamp,
    }

    /// Returns a page of the newest threads of all boards, and the number of threads.
    #[export(read_only, cross_shard)]
    pub fn newest_threads(reader: u32, offset: u32) -> Listing {
        let page: Vec<Thread> = Thread::newest().skip(offset as usize).limit(PAGE).collect();
        let authors = names(page.iter().map(|thread| thread.author));
        let own = Vote::get_many(page.iter().map(|thread| (&thread.board, thread.id, reader)));
        let mut threads = vec![];
        for ((thread, author), own) in page.into_iter().zip(authors).zip(own) {
            let Thread { board, id, title, labels, created, .. } = thread;
            let votes = Vote::per_thread(&board).eq(id).count() as u32;
            let has_voted = own.is_some();
            threads.push(Summary { board, id, title, labels, created, author, votes, has_voted });
        }
        Listing { threads, total: Thread::total().count() as u32 }
    }

    /// Returns the latest posts of the authors to whom the reader subscribes.
    #[export(read_only, cross_shard)]
    pub fn feed(reader: u32) -> Vec<Message> {
        let followed = Subscription::scan(reader).fields(|subscription| subscription.author);
        let page: Vec<Post> = Post::by_author(any_of(followed)).limit(PAGE).collect();
        let authors = names(page.iter().map(|post| post.author));
        let mut messages = vec![];
        for (post, author) in page.into_iter().zip(authors) {
            let Post { board, thread, id, body, created, .. } = post;
            messages.push(Message { board, thread, id, author, body, created });
        }
        messages
    }

    /// Adds up the votes of a board's first threads, with one read for each.
    #[export(tag = board, read_only)]
    pub fn board_votes(board: String, threads: u32) -> u64 {
        (1..=threads).map(|thread| Vote::per_thread(&board).eq(thread).count()).sum()
    }

    /// The same as a cross-shard query, which shows what a read costs there.
    #[export(tag = board, read_only, cross_shard)]
    pub fn board_votes_cross_shard(board: String, threads: u32) -> u64 {
        board_votes(board, threads)
    }

    fn names(members: impl Iterator<Item = u32>) -> Vec<String> {
        let found = Member::get_fields(members, |member| member.name);
        found.into_iter().map(Option::unwrap_or_default).collect()
    }
}
