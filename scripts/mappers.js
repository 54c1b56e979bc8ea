// Each mapper makes authors, posts and tags with foreign keys, is asked what the schema lacks (nothing), changes it, writes and
// reads through its relations, and takes all away again.
require("reflect-metadata");
const assert = require("node:assert/strict");
const mysql = require("mysql2/promise");

const server = { host: "127.0.0.1", port: Number(process.env.PORT), user: "root" };

async function sequelize(database) {
  const { Sequelize, DataTypes } = require("sequelize");
  const statements = [];
  const s = new Sequelize(database, server.user, "", { ...server, dialect: "mysql", logging: (sql) => statements.push(sql) });
  const Author = s.define("Author", {
    name: { type: DataTypes.STRING, allowNull: false, unique: "name" },
    balance: { type: DataTypes.DECIMAL(12, 2), defaultValue: 0 },
    settings: DataTypes.JSON,
    kind: DataTypes.ENUM("a", "b"),
  });
  const Post = s.define("Post", { title: { type: DataTypes.STRING, allowNull: false } });
  const Tag = s.define("Tag", { name: { type: DataTypes.STRING(50), primaryKey: true } });
  Author.hasMany(Post, { foreignKey: { allowNull: false }, onDelete: "CASCADE" });
  Post.belongsTo(Author);
  Post.belongsToMany(Tag, { through: "PostTags" });
  Tag.belongsToMany(Post, { through: "PostTags" });
  await s.sync();
  await s.sync({ alter: true });
  const schema = s.getQueryInterface();
  await schema.addColumn("Posts", "hits", { type: DataTypes.INTEGER, allowNull: false, defaultValue: 0 });
  await schema.changeColumn("Posts", "hits", { type: DataTypes.BIGINT, allowNull: false });
  await schema.addIndex("Posts", ["hits", "title"]);
  await schema.removeColumn("Posts", "hits");
  await s.transaction(async (transaction) => {
    const author = await Author.create({ name: "ann", balance: "1.25", settings: { a: { b: 1 } } }, { transaction });
    const post = await author.createPost({ title: "one" }, { transaction });
    await post.addTags([await Tag.create({ name: "x" }, { transaction })], { transaction });
  });
  const [author] = await Author.findAll({ where: { "settings.a.b": 1 }, include: { model: Post, include: Tag }, limit: 2 });
  assert.deepEqual([author.balance, author.Posts[0].Tags[0].name], ["1.25", "x"]);
  await assert.rejects(Post.create({ title: "x", AuthorId: 99 }), { name: "SequelizeForeignKeyConstraintError" });
  await Author.destroy({ where: { name: "ann" } });
  assert.equal(await Post.count(), 0);
  await s.drop();
  await s.close();
}

async function knex(database) {
  const k = require("knex")({ client: "mysql2", connection: { ...server, database } });
  const steps = {
    first: {
      up: (k) =>
        k.schema
          .createTable("authors", (t) => {
            t.increments();
            t.string("name").notNullable().unique();
            t.json("settings");
            t.timestamps(true, true);
          })
          .createTable("posts", (t) => {
            t.increments();
            t.string("title", 100);
            t.integer("author_id").unsigned().notNullable().references("authors.id").onDelete("CASCADE");
          }),
      down: (k) => k.schema.dropTable("posts").dropTable("authors"),
    },
    second: {
      up: (k) =>
        k.schema.alterTable("posts", (t) => {
          t.integer("hits").notNullable().defaultTo(0).after("title");
          t.string("title", 200).notNullable().alter();
          t.check("hits >= 0", {}, "not_negative");
          t.unique(["title"]);
        }),
      down: (k) =>
        k.schema.alterTable("posts", (t) => {
          t.dropUnique(["title"]);
          t.dropChecks(["not_negative"]);
          t.dropColumn("hits");
        }),
    },
  };
  const migrationSource = {
    getMigrations: async () => Object.keys(steps),
    getMigrationName: (name) => name,
    getMigration: async (name) => steps[name],
  };
  assert.deepEqual((await k.migrate.latest({ migrationSource }))[1], ["first", "second"]);
  assert.deepEqual((await k.migrate.latest({ migrationSource }))[1], []);
  const [id] = await k("authors").insert({ name: "ann", settings: '{"a": 1}' });
  await k("posts").insert({ title: "one", author_id: id });
  await k("posts").insert({ title: "one", author_id: id, hits: 2 }).onConflict("title").merge();
  assert.deepEqual((await k("posts").join("authors", "authors.id", "author_id").select("name", "hits"))[0], { name: "ann", hits: 2 });
  await k.migrate.rollback({ migrationSource }, true);
  await k.destroy();
}

async function typeorm(database) {
  const { DataSource, EntitySchema } = require("typeorm");
  const id = { type: Number, primary: true, generated: true };
  const Author = new EntitySchema({
    name: "Author",
    columns: {
      id,
      name: { type: String, unique: true },
      balance: { type: "decimal", precision: 12, scale: 2, default: 0 },
      kind: { type: "enum", enum: ["a", "b"], default: "a" },
      loud: { type: "varchar", length: 300, asExpression: "concat(name, '!')", generatedType: "STORED", nullable: true },
      changed: { type: "datetime", updateDate: true },
    },
    relations: { posts: { type: "one-to-many", target: "Post", inverseSide: "author" } },
  });
  const Post = new EntitySchema({
    name: "Post",
    columns: { id, title: { type: String } },
    relations: {
      author: { type: "many-to-one", target: "Author", inverseSide: "posts", nullable: false, onDelete: "CASCADE" },
      tags: { type: "many-to-many", target: "Tag", joinTable: true, cascade: true },
    },
  });
  const Tag = new EntitySchema({ name: "Tag", columns: { name: { type: "varchar", length: 50, primary: true } } });
  const source = new DataSource({ type: "mysql", ...server, username: server.user, database, entities: [Author, Post, Tag] });
  await source.initialize();
  await source.synchronize();
  const missing = async () => (await source.driver.createSchemaBuilder().log()).upQueries.map((query) => query.query);
  assert.deepEqual(await missing(), []);
  const author = await source.manager.save("Author", { name: "ann", balance: "1.25" });
  await source.manager.save("Post", { title: "one", author, tags: [{ name: "x" }] });
  const [found] = await source.manager.find("Author", { relations: { posts: { tags: true } }, take: 1 });
  assert.deepEqual([found.loud, found.balance, found.posts[0].tags[0].name], ["ann!", "1.25", "x"]);
  await source.dropDatabase();
  await source.destroy();
}

(async () => {
  const connection = await mysql.createConnection(server);
  let failed = 0;
  const mappers = { sequelize, knex, typeorm };
  for (const [name, run] of Object.entries(mappers)) {
    const database = `mapper_${name}`;
    await connection.query(`DROP DATABASE IF EXISTS ${database}`);
    await connection.query(`CREATE DATABASE ${database}`);
    const error = await run(database).then(() => null, (error) => error);
    failed += error ? 1 : 0;
    console.log(`${name}: ${error ? error.stack : "as it should be"}`);
    await connection.query(`DROP DATABASE IF EXISTS ${database}`);
  }
  console.log(`${Object.keys(mappers).length - failed} passed, ${failed} failed`);
  process.exit(failed ? 1 : 0);
})();
