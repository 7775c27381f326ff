-- The forum's tables in PostgreSQL. The other files have the statements of its reads.

CREATE TABLE member (id integer PRIMARY KEY, name text NOT NULL UNIQUE, joined date NOT NULL);

CREATE TABLE board (id text PRIMARY KEY, title text NOT NULL);

CREATE TABLE thread (
    board text,
    id integer,
    author integer NOT NULL,
    title text NOT NULL,
    labels jsonb NOT NULL,
    created timestamptz NOT NULL,
    PRIMARY KEY (board, id)
);
-- An offset skips entries of this index without reading their rows.
CREATE INDEX ON thread (created DESC, board, id);
CREATE INDEX ON thread USING gin (labels);

CREATE TABLE post (
    board text,
    thread integer,
    id integer,
    author integer NOT NULL,
    body text NOT NULL,
    created timestamptz NOT NULL,
    PRIMARY KEY (board, thread, id)
);
-- The planner chooses between these two for a feed.
CREATE INDEX ON post (author, created DESC);
CREATE INDEX ON post (created DESC) INCLUDE (author);

CREATE TABLE vote (
    board text,
    thread integer,
    member integer,
    PRIMARY KEY (board, thread, member)
);

CREATE TABLE subscription (reader integer, author integer, PRIMARY KEY (reader, author));
CREATE INDEX ON subscription (author);
