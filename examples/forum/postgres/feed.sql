SELECT board, thread, page.id, member.name AS author, body, created
FROM (
    SELECT * FROM post
    WHERE author IN (SELECT author FROM subscription WHERE reader = :reader)
    ORDER BY created DESC
    LIMIT 20
) AS page
JOIN member ON member.id = page.author
ORDER BY created DESC;
