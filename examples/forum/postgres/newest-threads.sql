SELECT thread.board, thread.id, title, labels, thread.created, member.name AS author,
    (SELECT count(*) FROM vote WHERE (board, vote.thread) = (thread.board, thread.id)) AS votes,
    (SELECT true FROM vote
        WHERE (board, vote.thread, vote.member) = (thread.board, thread.id, :reader)
    ) IS NOT NULL AS has_voted,
    (SELECT count(*) FROM thread) AS total
FROM (SELECT board, id FROM thread ORDER BY created DESC, board, id OFFSET :offset LIMIT 20) AS page
JOIN thread USING (board, id)
JOIN member ON member.id = thread.author
ORDER BY thread.created DESC, thread.board, thread.id;
