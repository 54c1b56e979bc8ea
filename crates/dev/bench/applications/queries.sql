# The statements of the `applications` section. The tables are defined in src/all/applications/shop.rs.
#
# A line `-- NAME [OPTION...]` starts a statement. The options are:
#   count    Compares only the number of rows, because the statement does not determine which rows it returns.
#   stale    Runs after orders with the status 'held' were added, which the statistics have not seen.
#   [1, 2]   Prepares the statement, and executes it with these JSON values. This option comes last.
#
# {ids:N}, {pairs:N} and {or_pairs:N} expand to N order IDs, N keys of items, and those keys as a disjunction.
# The newest orders are from the end of 2025 at every size, so a recent period always has the same size.
# A write changes only `version`, which no later statement returns, because each server repeats the write a
# different number of times.

# Lookups

-- find_by_id
SELECT `orders`.* FROM `orders` WHERE `orders`.`id` = 777 LIMIT 1
-- find_by_id_prepared [777, 1, 0]
SELECT `bench`.`orders`.`id`, `bench`.`orders`.`status`, `bench`.`orders`.`total` FROM `bench`.`orders`
WHERE (`bench`.`orders`.`id` = ? AND 1=1) LIMIT ? OFFSET ?
-- find_by_email
SELECT * FROM `users` WHERE `email` = 'User42@example.com' AND `users`.`deleted_at` IS NULL LIMIT 1
-- find_unique_violation
SELECT 1 AS one FROM `users` WHERE `users`.`email` = 'user42@example.com' AND `users`.`id` != 42 LIMIT 1
-- find_first
SELECT `orders`.* FROM `orders` ORDER BY `orders`.`id` ASC LIMIT 1
-- find_last
SELECT `orders`.* FROM `orders` ORDER BY `orders`.`id` DESC LIMIT 1
-- find_by_foreign_key
SELECT * FROM `orders` WHERE `orders`.`user_id` = 5 AND `orders`.`user_id` IS NOT NULL
-- find_latest_of_user
SELECT * FROM orders WHERE user_id = 5 ORDER BY created_at DESC, id DESC LIMIT 1
-- find_by_two_indexes
SELECT * FROM orders WHERE user_id = 5 AND status = 'paid'
-- find_by_either_index
SELECT * FROM orders WHERE user_id = 5 OR id = 777
-- find_by_quoted_number
SELECT * FROM orders WHERE user_id = '5' AND tenant_id IN ('5', '6')
-- find_by_prefix
SELECT id, email FROM users WHERE email LIKE 'user12%' ORDER BY email LIMIT 10
-- find_by_substring
SELECT id, name FROM users WHERE LOWER(name) LIKE LOWER('%ann%') ORDER BY id LIMIT 20
-- find_by_json
SELECT id FROM users WHERE tenant_id = 7 AND JSON_UNQUOTE(JSON_EXTRACT(settings, '$."theme"')) = 'dark'
ORDER BY id LIMIT 20
-- find_for_update
SELECT * FROM orders WHERE id = 777 LIMIT 1 FOR UPDATE
-- find_next_job
SELECT id FROM orders WHERE status = 'pending' ORDER BY id LIMIT 1 FOR UPDATE SKIP LOCKED

# Optional filters of a search form

-- optional_filter [5, 5]
SELECT id, total FROM orders WHERE (? IS NULL OR user_id = ?)
-- optional_filter_literal
SELECT id, total FROM orders WHERE (5 IS NULL OR user_id = 5)
-- optional_filter_one_of_two [null, null, 5, 5, 20]
SELECT o1_0.id, o1_0.total FROM orders o1_0
WHERE (? IS NULL OR o1_0.status = ?) AND (? IS NULL OR o1_0.user_id = ?) ORDER BY o1_0.id LIMIT ?
-- optional_filter_unset [null, null, 20]
SELECT id, total FROM orders WHERE (? IS NULL OR user_id = ?) ORDER BY id LIMIT ?

# Eager loading

-- preload_by_id
SELECT `orders`.* FROM `orders` WHERE `orders`.`id` IN ({ids:100})
-- preload_by_id_1000
SELECT `orders`.* FROM `orders` WHERE `orders`.`id` IN ({ids:1000})
-- preload_children
SELECT items.order_id AS items_order_id, items.id AS items_id, items.price AS items_price FROM items
WHERE items.order_id IN ({ids:100})
-- preload_counts
SELECT user_id, COUNT(*) AS n, SUM(total) AS amount FROM orders WHERE user_id IN ({ids:50}) GROUP BY user_id
-- preload_top_three
SELECT * FROM (SELECT id, user_id, ROW_NUMBER() OVER (PARTITION BY user_id ORDER BY id DESC) AS laravel_row
FROM orders WHERE user_id IN ({ids:20})) AS laravel_table WHERE laravel_row <= 3 ORDER BY laravel_row
-- preload_latest_of_many
SELECT orders.* FROM orders INNER JOIN (SELECT MAX(orders.id) AS id_aggregate, orders.user_id FROM orders
WHERE orders.user_id IN ({ids:20}) GROUP BY orders.user_id) AS latest
ON latest.id_aggregate = orders.id AND latest.user_id = orders.user_id
-- preload_through
SELECT products.*, items.order_id AS pivot_order_id FROM products
INNER JOIN items ON products.id = items.product_id WHERE items.order_id IN ({ids:20})
-- preload_lateral_json
SELECT u.id, related.data FROM users u LEFT JOIN LATERAL (
SELECT COALESCE(JSON_ARRAYAGG(JSON_OBJECT('id', t.id, 'total', t.total)), JSON_ARRAY()) AS data
FROM (SELECT o.id, o.total FROM orders o WHERE o.user_id = u.id ORDER BY o.id DESC LIMIT 1) t) related ON TRUE
ORDER BY u.id LIMIT 20
-- composite_in_300
SELECT id, price FROM items WHERE (order_id, line) IN ({pairs:300})
-- composite_or_300
SELECT id, price FROM items WHERE {or_pairs:300}
-- composite_in_2000
SELECT id, price FROM items WHERE (order_id, line) IN ({pairs:2000})
-- composite_or_2000
SELECT id, price FROM items WHERE {or_pairs:2000}

# Joins

-- join_one_order
SELECT o.*, u.email, t.name, s.label, i.quantity, p.name FROM orders o JOIN users u ON u.id = o.user_id
JOIN tenants t ON t.id = o.tenant_id JOIN statuses s ON s.code = o.status
LEFT JOIN items i ON i.order_id = o.id LEFT JOIN products p ON p.id = i.product_id WHERE o.id = 778
-- join_by_email
SELECT o.* FROM orders o INNER JOIN users u ON (o.user_id = u.id) WHERE u.email = 'user42@example.com'
ORDER BY o.created_at DESC
-- join_purchases_of_user
SELECT DISTINCT p.id, p.name FROM products p JOIN items i ON i.product_id = p.id
JOIN orders o ON o.id = i.order_id WHERE o.user_id = 5
-- join_buyers_of_product
SELECT u.id, u.email FROM users u JOIN orders o ON o.user_id = u.id JOIN items i ON i.order_id = o.id
WHERE i.product_id = 7
-- join_page
SELECT o.id, o.total, u.name FROM orders o LEFT OUTER JOIN users u ON (o.user_id = u.id)
ORDER BY o.id LIMIT 21
-- join_page_descending
SELECT o.id, o.total, u.name FROM orders o JOIN users u ON u.id = o.user_id ORDER BY o.id DESC LIMIT 20
-- join_page_by_time
SELECT o.id, u.name FROM orders o LEFT JOIN users u ON u.id = o.user_id WHERE o.tenant_id = 7
ORDER BY o.created_at DESC, o.id DESC LIMIT 20
-- join_page_of_children count
SELECT o.id, i.id FROM orders o LEFT JOIN items i ON i.order_id = o.id ORDER BY o.id DESC LIMIT 20
-- join_self
SELECT u.id, r.name FROM users u LEFT JOIN users r ON r.id = u.referrer_id WHERE u.tenant_id = 7
ORDER BY u.id LIMIT 20
-- join_missing_children
SELECT o.id FROM orders o LEFT OUTER JOIN items i ON i.order_id = o.id WHERE i.id IS NULL
ORDER BY o.id LIMIT 20
-- join_limited_parents
SELECT `User`.*, `orders`.`id` AS `orders.id`, `orders`.`total` AS `orders.total`
FROM (SELECT `User`.`id`, `User`.`name` FROM `users` AS `User` ORDER BY `User`.`id` LIMIT 40, 20) AS `User`
LEFT OUTER JOIN `orders` AS `orders` ON `User`.`id` = `orders`.`user_id` ORDER BY `User`.`id`
-- join_required_include
SELECT u.*, o.id FROM (SELECT id, name FROM users WHERE (SELECT user_id FROM orders
WHERE orders.status = 'paid' AND orders.user_id = users.id LIMIT 1) IS NOT NULL ORDER BY id LIMIT 20) AS u
INNER JOIN orders o ON u.id = o.user_id AND o.status = 'paid'

# Derived tables

-- derived_distinct_page
SELECT DISTINCT `distinctAlias`.`o_id` AS `ids_o_id` FROM (SELECT o.id AS o_id, o.status AS o_status,
o.total AS o_total, i.id AS i_id, i.price AS i_price FROM orders o LEFT JOIN items i ON i.order_id = o.id)
`distinctAlias` ORDER BY `o_id` ASC LIMIT 20
-- derived_distinct_page_of_users
SELECT DISTINCT d.id FROM (SELECT u.id, u.name, o.id AS order_id, o.total FROM users u
LEFT JOIN orders o ON o.user_id = u.id WHERE u.deleted_at IS NULL) d ORDER BY id LIMIT 20 OFFSET 20
-- derived_distinct_one
SELECT DISTINCT d.o_id FROM (SELECT o.id AS o_id, i.id AS i_id, u.name AS u_name FROM orders o
LEFT JOIN items i ON i.order_id = o.id LEFT JOIN users u ON u.id = o.user_id WHERE o.id = 778) d
ORDER BY o_id ASC LIMIT 1
-- derived_outer_join_joined
SELECT u.name, d.id, d.price FROM users u JOIN (SELECT o.id, o.user_id, i.price FROM orders o
LEFT JOIN items i ON i.order_id = o.id) d ON d.user_id = u.id WHERE u.email = 'user42@example.com'
-- derived_outer_join_left_joined
SELECT u.name, d.id, d.price FROM users u LEFT JOIN (SELECT o.id, o.user_id, i.price FROM orders o
LEFT JOIN items i ON i.order_id = o.id) d ON d.user_id = u.id WHERE u.id IN (5, 6, 7)
-- derived_outer_join_joined_page
SELECT d.id, u.name FROM (SELECT o.id, o.user_id, i.price
FROM orders o LEFT JOIN items i ON i.order_id = o.id) d
JOIN users u ON u.id = d.user_id ORDER BY d.id LIMIT 20
-- derived_outer_join_inner_page count
SELECT o.id, d.name FROM orders o JOIN (SELECT i.order_id, p.name FROM items i
LEFT JOIN products p ON p.id = i.product_id) d ON d.order_id = o.id ORDER BY o.id DESC LIMIT 20
-- derived_filtered_groups
SELECT * FROM (SELECT user_id, SUM(total) AS amount FROM orders GROUP BY user_id) anon_1 WHERE user_id = 5
-- derived_cte
WITH recent AS (SELECT id, user_id FROM orders ORDER BY id DESC LIMIT 50)
SELECT recent.id, users.email FROM recent JOIN users ON users.id = recent.user_id
-- derived_recursive_cte
WITH RECURSIVE chain AS (SELECT id, referrer_id FROM users WHERE id = 99 UNION ALL
SELECT u.id, u.referrer_id FROM users u JOIN chain ON u.id = chain.referrer_id) SELECT id FROM chain

# Pagination

-- page_by_offset
SELECT * FROM orders ORDER BY id LIMIT 20 OFFSET 2000
-- page_newest
SELECT * FROM orders ORDER BY created_at DESC, id DESC LIMIT 20
-- page_of_tenant
SELECT * FROM orders WHERE tenant_id = 7 AND status = 'paid' ORDER BY created_at DESC, id DESC LIMIT 20
-- page_of_status
SELECT * FROM orders WHERE status = 'pending' ORDER BY id DESC LIMIT 20
-- page_of_statuses
SELECT * FROM orders WHERE status IN ('paid', 'shipped') ORDER BY id DESC LIMIT 20
-- page_of_period
SELECT * FROM orders WHERE created_at BETWEEN '2025-12-20' AND '2025-12-21' ORDER BY total DESC, id LIMIT 20
-- page_batch
SELECT * FROM orders WHERE id > 500 ORDER BY id ASC LIMIT 1000
-- page_with_total
SELECT id, COUNT(*) OVER () AS total_rows FROM orders WHERE user_id IN ({ids:20}) ORDER BY id LIMIT 20
-- page_unindexed_sort
SELECT id, total FROM orders ORDER BY total DESC, id LIMIT 20
-- keyset_descending
SELECT * FROM orders WHERE created_at < '2025-12-15 12:00:00'
OR (created_at = '2025-12-15 12:00:00' AND id < 76000)
ORDER BY created_at DESC, id DESC LIMIT 20
-- keyset_of_tenant
SELECT * FROM orders WHERE tenant_id = 7
AND (created_at < '2025-12-15 12:00:00' OR (created_at = '2025-12-15 12:00:00' AND id < 76000))
ORDER BY created_at DESC, id DESC LIMIT 20
-- keyset_ascending ["2025-11-15 12:00:00", "2025-11-15 12:00:00", 33000, 20]
SELECT * FROM orders WHERE created_at > ? OR (created_at = ? AND id > ?) ORDER BY created_at, id LIMIT ?
-- keyset_row_comparison
SELECT * FROM orders WHERE (created_at, id) < ('2025-12-31 12:00:00', 99000)
ORDER BY created_at DESC, id DESC LIMIT 20

# A limit that ends the work early

-- limit_after_filter count
SELECT * FROM orders WHERE total > 10 LIMIT 1
-- limit_after_join count
SELECT 1 AS one FROM orders o JOIN items i ON i.order_id = o.id WHERE i.quantity > 2 LIMIT 1
-- limit_after_distinct count
SELECT DISTINCT user_id FROM orders LIMIT 20
-- limit_after_unindexed_distinct count
SELECT DISTINCT total FROM orders LIMIT 20
-- limit_after_distinct_join count
SELECT DISTINCT u.* FROM users u INNER JOIN orders o ON o.user_id = u.id WHERE o.total > 100 LIMIT 20
-- limit_after_union_all count
SELECT id FROM orders WHERE total > 10 UNION ALL SELECT id FROM items WHERE quantity > 2 LIMIT 20
-- limit_after_subquery_bound
SELECT * FROM orders WHERE id >= (SELECT id FROM orders WHERE id = 500) ORDER BY id LIMIT 20
-- limit_after_time_bound
SELECT id FROM orders WHERE created_at <= (SELECT created_at FROM orders WHERE id = 900)
ORDER BY created_at DESC, id DESC LIMIT 20
-- limit_inside_union
(SELECT id FROM orders WHERE status = 'pending' ORDER BY id DESC LIMIT 20)
UNION (SELECT id FROM orders WHERE tenant_id = 7 ORDER BY created_at DESC, id DESC LIMIT 20)
ORDER BY id DESC LIMIT 20

# Subqueries

-- exists_by_key
SELECT EXISTS(SELECT * FROM orders WHERE user_id = 5) AS `exists`
-- exists_of_filter
SELECT EXISTS(SELECT * FROM orders WHERE total > 10) AS `exists`
-- exists_of_join
SELECT EXISTS(SELECT 1 FROM orders o JOIN users u ON u.id = o.user_id WHERE u.active = 1) AS `exists`
-- exists_correlated
SELECT * FROM users WHERE EXISTS (SELECT * FROM orders WHERE users.id = orders.user_id AND total > 900)
ORDER BY id LIMIT 20
-- exists_negated
SELECT id FROM orders o WHERE NOT EXISTS (SELECT 1 FROM items i WHERE i.order_id = o.id LIMIT 1)
ORDER BY id DESC LIMIT 20
-- exists_nested
SELECT id FROM users u WHERE u.id < 50 AND EXISTS (SELECT 1 FROM orders o WHERE o.user_id = u.id
AND EXISTS (SELECT 1 FROM items i WHERE i.order_id = o.id AND i.quantity = 5))
-- subquery_in
SELECT * FROM items WHERE order_id IN (SELECT U0.id FROM orders U0 WHERE U0.user_id = 5)
-- subquery_not_in
SELECT id FROM orders WHERE user_id = 5
AND id NOT IN (SELECT t1.order_id FROM items t1 WHERE t1.quantity > 3 AND t1.order_id IS NOT NULL)
-- subquery_count
SELECT users.*, (SELECT COUNT(*) FROM orders WHERE users.id = orders.user_id) AS orders_count FROM users
ORDER BY id LIMIT 20
-- subquery_latest
SELECT u.id, (SELECT U0.total FROM orders U0 WHERE U0.user_id = u.id
ORDER BY U0.created_at DESC, U0.id LIMIT 1)
FROM users u ORDER BY u.id DESC LIMIT 20
-- subquery_count_filter
SELECT id FROM users WHERE (SELECT COUNT(*) FROM orders WHERE users.id = orders.user_id) >= 12
ORDER BY id LIMIT 20

# Counts and groups

-- count_all
SELECT COUNT(*) AS `__count` FROM orders
-- count_of_tenant
SELECT COUNT(*) FROM orders WHERE tenant_id = 7
-- count_of_subquery
SELECT COUNT(*) AS count_1 FROM (SELECT orders.id AS orders_id, orders.total AS orders_total FROM orders
WHERE orders.status = 'pending') AS anon_1
-- count_limited
SELECT COUNT(*) FROM (SELECT 1 AS one FROM orders WHERE status = 'paid' LIMIT 100) subquery_for_count
-- count_distinct_of_join
SELECT COUNT(DISTINCT o.id) AS cnt FROM orders o LEFT JOIN items i ON i.order_id = o.id
WHERE o.tenant_id = 7 AND o.created_at >= '2025-12-01'
-- status_not_in
SELECT id, total FROM orders WHERE status NOT IN ('delivered', 'paid', 'shipped')
-- status_not_equal
SELECT id, total FROM orders WHERE status <> 'delivered' AND status <> 'paid' AND status <> 'shipped'
-- min_and_max
SELECT MIN(created_at), MAX(created_at), MAX(id) FROM orders
-- distinct_tenants
SELECT DISTINCT tenant_id FROM orders ORDER BY tenant_id
-- group_by_status
SELECT status, COUNT(*) FROM orders GROUP BY status
-- group_by_day
SELECT DATE(created_at) AS day, COUNT(*), SUM(total), COUNT(CASE WHEN shipped_at IS NULL THEN id END)
FROM orders
WHERE tenant_id = 7 AND created_at >= '2025-12-01' GROUP BY DATE(created_at) ORDER BY day
-- group_best_sellers
SELECT i.product_id, SUM(i.quantity * i.price) AS amount FROM items i JOIN orders o ON o.id = i.order_id
WHERE o.created_at >= '2025-12-31' GROUP BY i.product_id ORDER BY amount DESC, i.product_id LIMIT 10
-- group_max
SELECT tenant_id, MAX(created_at) FROM orders GROUP BY tenant_id
-- group_max_in_range
SELECT tenant_id, MAX(created_at) FROM orders WHERE created_at < '2025-12-15' GROUP BY tenant_id
-- group_having count
SELECT user_id, COUNT(*) FROM orders GROUP BY user_id HAVING COUNT(*) > 12 LIMIT 20
-- group_having_ordered
SELECT user_id, COUNT(*) FROM orders GROUP BY user_id HAVING COUNT(*) > 12 ORDER BY user_id LIMIT 20
-- group_having_join count
SELECT u.id, u.name, COUNT(*) FROM users u JOIN orders o ON o.user_id = u.id GROUP BY u.id
HAVING COUNT(*) > 12 LIMIT 20
-- group_left_join_count count
SELECT u.*, COUNT(o.id) AS n FROM users u LEFT JOIN orders o ON o.user_id = u.id GROUP BY u.id LIMIT 20
-- group_left_join_sum
SELECT u.id, u.name, COALESCE(SUM(o.total), 0) AS amount FROM users u LEFT JOIN orders o ON o.user_id = u.id
GROUP BY u.id ORDER BY u.id LIMIT 20
-- group_left_join_twice
SELECT u.id, COUNT(DISTINCT o.id), SUM(i.quantity) FROM users u LEFT JOIN orders o ON o.user_id = u.id
LEFT JOIN items i ON i.order_id = o.id GROUP BY u.id ORDER BY u.id LIMIT 20

# Writes

-- update_by_id [778]
UPDATE orders SET version = version + 1 WHERE id = ?
-- update_optional_filter [6, 6]
UPDATE orders SET version = version + 1 WHERE (? IS NULL OR user_id = ?)
-- update_with_join
UPDATE orders o JOIN users u ON u.id = o.user_id SET o.version = o.version + 1
WHERE u.email = 'user43@example.com'

# A status that the statistics have not seen

-- stale_by_user stale
SELECT id, total FROM orders WHERE status = 'held' AND user_id = 5
-- stale_by_user_prepared stale ["held", 5]
SELECT id, total FROM orders WHERE status = ? AND user_id = ?
-- stale_join stale
SELECT o.id, o.total FROM orders o JOIN users u ON u.id = o.user_id
WHERE o.status = 'held' AND u.id IN (5, 6, 7)
-- stale_of_tenant stale
SELECT id, total FROM orders WHERE status = 'held' AND tenant_id = 7 AND created_at >= '2026-01-06'
-- stale_newest stale
SELECT id, total FROM orders WHERE status = 'held' ORDER BY created_at DESC, id DESC LIMIT 20
-- stale_update stale
UPDATE orders SET version = version + 1 WHERE status = 'held' AND user_id = 5
